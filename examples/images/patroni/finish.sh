echo 'postgres:x:999:999::/var/lib/postgresql:/bin/sh' >>etc/passwd
echo 'postgres:x:999:' >>etc/group
mkdir -p var/lib/postgresql run/postgresql
chmod 1777 var/lib/postgresql run/postgresql
ln -s "$(ls usr/lib/postgresql)" usr/lib/postgresql/current
# The compiler for queries and the locales are two thirds of the size.
rm -rf usr/lib/*/libLLVM* usr/lib/*/libz3* usr/lib/llvm-* usr/lib/postgresql/current/lib/bitcode usr/lib/postgresql/current/lib/llvmjit* \
	usr/share/i18n
