package sweep

import "golang.org/x/sys/unix"

// Newer architectures have only the forms of these that take a directory.
func init() {
	syscalls[unix.SYS_OPEN] = syscallKind{"open", byPath, opens}
	syscalls[unix.SYS_STAT] = syscallKind{"stat", byPath, 0}
	syscalls[unix.SYS_LSTAT] = syscallKind{"stat", byPath, 0}
	syscalls[unix.SYS_MKDIR] = syscallKind{"mkdir", byPath, writes}
	syscalls[unix.SYS_RENAME] = syscallKind{"rename", byPath, writes}
	syscalls[unix.SYS_UNLINK] = syscallKind{"remove", byPath, changes}
	syscalls[unix.SYS_RMDIR] = syscallKind{"remove", byPath, changes}
}
