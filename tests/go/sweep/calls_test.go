package sweep

import (
	"fmt"
	"regexp"

	"golang.org/x/sys/unix"
)

// An effect is a set of things that a system call does. It decides which faults the call can have.
type effect int

const (
	opens effect = 1 << iota
	changes
	allocates
	writes = changes | allocates
)

// An operand says how a system call names its file.
type operand int

const (
	byDescriptor operand = iota // the first argument
	byPath                      // the first argument
	byDirAndPath                // the first two
)

type syscallKind struct {
	name    string
	operand operand
	effect  effect
}

var syscalls = map[int32]syscallKind{
	unix.SYS_OPENAT:          {"open", byDirAndPath, opens},
	unix.SYS_READ:            {"read", byDescriptor, 0},
	unix.SYS_READV:           {"read", byDescriptor, 0},
	unix.SYS_PREAD64:         {"pread", byDescriptor, 0},
	unix.SYS_PREADV:          {"pread", byDescriptor, 0},
	unix.SYS_PREADV2:         {"pread", byDescriptor, 0},
	unix.SYS_GETDENTS64:      {"list", byDescriptor, 0},
	unix.SYS_FSTAT:           {"fstat", byDescriptor, 0},
	unix.SYS_NEWFSTATAT:      {"stat", byDirAndPath, 0},
	unix.SYS_STATX:           {"stat", byDirAndPath, 0},
	unix.SYS_STATFS:          {"statfs", byPath, 0},
	unix.SYS_WRITE:           {"write", byDescriptor, writes},
	unix.SYS_WRITEV:          {"write", byDescriptor, writes},
	unix.SYS_PWRITE64:        {"write", byDescriptor, writes},
	unix.SYS_PWRITEV:         {"write", byDescriptor, writes},
	unix.SYS_PWRITEV2:        {"write", byDescriptor, writes},
	unix.SYS_COPY_FILE_RANGE: {"copy", byDescriptor, writes},
	unix.SYS_FALLOCATE:       {"allocate", byDescriptor, writes},
	unix.SYS_FTRUNCATE:       {"truncate", byDescriptor, writes},
	unix.SYS_FSYNC:           {"sync", byDescriptor, allocates},
	unix.SYS_FDATASYNC:       {"sync", byDescriptor, allocates},
	unix.SYS_MKDIRAT:         {"mkdir", byDirAndPath, writes},
	unix.SYS_LINKAT:          {"link", byDirAndPath, writes},
	unix.SYS_RENAMEAT:        {"rename", byDirAndPath, writes},
	unix.SYS_RENAMEAT2:       {"rename", byDirAndPath, writes},
	unix.SYS_UNLINKAT:        {"remove", byDirAndPath, changes},
}

// A call is the nth system call of one kind on one kind of file. Unlike a position among all calls, that does not
// depend on how the threads interleave.
type call struct {
	name, path string
	effect     effect
	nth        int
}

func (c call) kind() call {
	c.nth = 0
	return c
}

// varying matches the parts of paths that differ between runs, or between files of one kind. Log segments and engines
// keep their numbers, because the old and the new one have different roles.
var varying = regexp.MustCompile(`(rusd(?:utl)?-|\.tmp|etcd-kept-|snap\.)[\w.:-]+|` +
	`(checkpoint-|part-|journal-|blobs/|#)\d+|(/base/|/log/|/probe/|/replaced/|/(?:intent|note)/[a-z]+-)[0-9a-f-]+`)

// A fault is what happens to a call.
type fault struct {
	call
	errno unix.Errno
}

// kill ends the process in place of the call.
const kill unix.Errno = 0

func (f fault) String() string {
	what := "kill"
	if f.errno != kill {
		what = unix.ErrnoName(f.errno)
	}
	return fmt.Sprintf("%s %s %s #%d", what, f.name, f.path, f.nth)
}

// faults returns all that the call can have. A kill at a call that changes no file equals one at the next that does.
func (c call) faults() []fault {
	all := []fault{{c, unix.EIO}}
	if c.effect&opens != 0 {
		all = append(all, fault{c, unix.EMFILE})
	}
	if c.effect&allocates != 0 {
		all = append(all, fault{c, unix.ENOSPC})
	}
	if c.effect&changes != 0 {
		all = append(all, fault{c, kill})
	}
	return all
}
