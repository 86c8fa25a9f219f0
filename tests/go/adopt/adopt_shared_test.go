package adopt

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	h "rusd/tests/harness"
)

// The group of a pod's fsGroup. It is no user's primary group.
const fsGroup = "23456"

func TestADirectoryOfAGroupIsServedByAnyOfItsUsers(t *testing.T) {
	if _, err := exec.LookPath("setpriv"); err != nil || os.Getuid() != 0 {
		t.Skip("it needs root and setpriv")
	}
	etcd, tool := etcds["3.7"], h.RusdutlBin()
	for name, remounts := range map[string]bool{"Always": true, "OnRootMismatch": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wal, bin := t.TempDir(), t.TempDir()
			flag := "--wal-dir=" + wal + "/wal"
			dir, want := stopped(t, etcd, flag)
			run(t, "chmod", "755", filepath.Dir(dir), dir, wal, bin)
			// Other users may be unable to reach the programs where they were built.
			run(t, "cp", etcd, rusd, tool, bin)
			mount := func() {
				run(t, "sh", "-ec", `chgrp -R $0 "$@"; chmod -R ug+rwX "$@"; find "$@" -type d -exec chmod g+s {} +`, fsGroup, dir+"/data", wal+"/wal")
			}
			mount()
			uid := 12000
			// as returns a program that runs as a new user of the group.
			as := func(program string) string {
				if uid++; remounts {
					mount()
				}
				script := fmt.Sprintf("#!/bin/sh\nexec setpriv --reuid=%d --regid=%[1]d --groups=%s --pdeathsig=keep %s/%s \"$@\"\n",
					uid, fsGroup, bin, filepath.Base(program))
				path := fmt.Sprint(bin, "/as-", uid)
				run(t, "sh", "-c", `printf %s "$1" >"$0" && chmod +x "$0"`, path, script)
				return path
			}
			serve := func(program string, flags ...string) member {
				m := start(t, as(program), dir, append(flags, flag)...)
				equal(t, fmt.Sprint("state under user ", uid), m.state(t), want)
				m.live(t)
				want = m.state(t)
				return m
			}
			serve(rusd, adopt).Kill()
			if !remounts {
				// The newest files of a killed member are its user's alone, until that user has run it again.
				uid--
			}
			serve(rusd).stop(t)
			run(t, as(tool), "check", "--data-dir", dir+"/data", flag)
			run(t, as(tool), "defrag", "--data-dir", dir+"/data")
			serve(rusd).stop(t)
			run(t, as(tool), "revert", "--data-dir", dir+"/data", flag)
			serve(etcd).stop(t)
			serve(rusd, adopt).stop(t)
			// An init container often runs as root.
			run(t, tool, "revert", "--data-dir", dir+"/data", flag)
			serve(etcd).stop(t)
			open := h.Need(exec.Command("find", dir+"/data", wal+"/wal", "-perm", "/o=rwx").Output())(t)
			equal(t, "files that are open to all", string(open), "")
		})
	}
}
