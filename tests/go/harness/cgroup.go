package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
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

// InGroup is a command that enters a cgroup and then becomes its arguments.
func InGroup(group string) []string {
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, group}
}
