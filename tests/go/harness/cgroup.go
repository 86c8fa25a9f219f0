package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
)

// LimitedGroup creates a cgroup below parent, with a memory limit. It works with cgroup v1 and v2.
func LimitedGroup(parent string, limitBytes int64) (string, error) {
	group, err := os.MkdirTemp(parent, "rusd-bench-")
	if err != nil {
		return "", err
	}
	for _, name := range []string{"memory.max", "memory.limit_in_bytes"} {
		path := filepath.Join(group, name)
		if _, err := os.Stat(path); err == nil {
			return group, os.WriteFile(path, strconv.AppendInt(nil, limitBytes, 10), 0)
		}
	}
	os.Remove(group)
	return "", fmt.Errorf("%s is no cgroup with the memory controller enabled for its children", parent)
}

// InGroup is a command that enters a cgroup and then becomes its arguments. It is empty without a group.
func InGroup(group string) []string {
	if group == "" {
		return nil
	}
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, group}
}

// Confine creates a limited child of this process's cgroup, which lasts as long as the test. It returns "" if none can be
// created, or if temporary files are in memory and would count against the limit.
func Confine(t *testing.T, limitBytes int64) string {
	const tmpfs = 0x01021994
	var temporary syscall.Statfs_t
	if syscall.Statfs(os.TempDir(), &temporary) == nil && temporary.Type != tmpfs {
		own, _ := os.ReadFile("/proc/self/cgroup")
		for _, line := range regexp.MustCompile(`(?m)^\d+:(memory|):(.*)$`).FindAllStringSubmatch(string(own), -1) {
			if group, err := LimitedGroup(filepath.Join("/sys/fs/cgroup", line[1], line[2]), limitBytes); err == nil {
				t.Cleanup(func() { os.Remove(group) })
				return group
			}
		}
	}
	t.Log("cannot use a memory cgroup, so only samples check the limit")
	return ""
}

var oomKill = regexp.MustCompile(`(?m)^oom_kill [1-9]`)

// HasKilled says whether the kernel has killed a process of a cgroup for lack of memory.
func HasKilled(group string) bool {
	v1, _ := os.ReadFile(filepath.Join(group, "memory.oom_control"))
	v2, _ := os.ReadFile(filepath.Join(group, "memory.events"))
	return oomKill.Match(v1) || oomKill.Match(v2)
}
