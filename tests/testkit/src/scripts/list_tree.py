# Prints a line for each entry of a tree, with all that a restore must keep. Argument: a directory or a file.
#
# tests/golden has the output of this script, so its format never changes.
import hashlib
import os
import stat
import sys

first_links = {}


def describe_file(path, name, status):
    with open(path, "rb") as file:
        words = [f"bytes={status.st_size}", f"sha256={hashlib.sha256(file.read()).hexdigest()}"]

    if status.st_size >= 1 << 20 and status.st_blocks * 512 < status.st_size // 2:
        words.append("sparse")

    first = first_links.setdefault(status.st_ino, name)
    if first != name:
        words.append(f"link-of={first}")
    return words


def list_entry(path, name):
    status = os.lstat(path)
    words = [str(name), stat.filemode(status.st_mode), f"{status.st_uid}:{status.st_gid}", f"modified={status.st_mtime_ns}"]
    if stat.S_ISREG(status.st_mode):
        words += describe_file(path, name, status)
    elif stat.S_ISLNK(status.st_mode):
        words.append(f"target={os.readlink(path)}")

    for attribute in sorted(os.listxattr(path, follow_symlinks=False)):
        # The host gives each file its label.
        if attribute != "security.selinux":
            words.append(f"{attribute}={os.getxattr(path, attribute, follow_symlinks=False).hex()}")
    print(*words)

    if stat.S_ISDIR(status.st_mode):
        for child in sorted(os.listdir(path)):
            list_entry(os.path.join(path, child), os.path.join(name, child))


list_entry(os.fsencode(sys.argv[1]), b".")
