// A preloaded library that shifts the wall clock of a program, delays or fails its syncs, and hides WireGuard; see faults.rs.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// The content of the file $SWARM_FAULTS.
static volatile struct {
	int64_t clock_offset_s, sync_delay_ms, syncs_fail, hides_wireguard;
} none, *settings = &none;

__attribute__((constructor)) static void map_settings(void) {
	const char *path = getenv("SWARM_FAULTS");
	int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
	if (fd < 0)
		return;
	void *page = mmap(0, sizeof none, PROT_READ, MAP_SHARED, fd, 0);
	close(fd);
	if (page != MAP_FAILED)
		settings = page;
}

int clock_gettime(clockid_t id, struct timespec *now) {
	int result = syscall(SYS_clock_gettime, id, now);
	if (!result && id == CLOCK_REALTIME)
		now->tv_sec += settings->clock_offset_s;
	return result;
}

static int delayed(long call, int fd) {
	if (settings->sync_delay_ms > 0)
		usleep(settings->sync_delay_ms * 1000);
	if (settings->syncs_fail) {
		errno = EIO;
		return -1;
	}
	return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }

// A netlink request for a WireGuard device names an unknown kind instead, so the kernel responds as if it lacked the module.
ssize_t sendto(int fd, const void *message, size_t length, int flags, const struct sockaddr *to, socklen_t to_length) {
	if (settings->hides_wireguard && to && to->sa_family == AF_NETLINK) {
		char *kind = memmem(message, length, "wireguard", 9);
		if (kind)
			*kind = '_';
	}
	return syscall(SYS_sendto, fd, message, length, flags, to, to_length);
}
