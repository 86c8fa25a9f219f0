package adopt

import (
	"bytes"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// replace changes every occurrence in a file, and keeps its size.
func replace(t *testing.T, path, old, new string) {
	t.Helper()
	content := h.Need(os.ReadFile(path))(t)
	equal(t, "has "+old, bytes.Contains(content, []byte(old)), true)
	h.Check(t, os.WriteFile(path, bytes.ReplaceAll(content, []byte(old), []byte(new)), 0o600))
}

func TestADamagedOrUnknownDirectoryIsRefusedAndUnchanged(t *testing.T) {
	original, _ := stopped(t, etcds["3.7"])
	for reason, damage := range map[string]func(t *testing.T, db, wal string){
		"is damaged in":      func(t *testing.T, _, wal string) { replace(t, wal, "/leased/", "/leaked/") },
		"lacks entry":        func(t *testing.T, _, wal string) { h.Check(t, os.Truncate(wal, 4096)) },
		"no write-ahead log": func(t *testing.T, _, wal string) { h.Check(t, os.Remove(wal)) },
		"No such file":       func(t *testing.T, db, _ string) { h.Check(t, os.Remove(db)) },
		"truncated":          func(t *testing.T, db, _ string) { h.Check(t, os.Truncate(db, 16384)) },
		"3.9.0":              func(t *testing.T, db, _ string) { replace(t, db, "3.7.0", "3.9.0") },
		"leasf":              func(t *testing.T, db, _ string) { replace(t, db, "lease", "leasf") },
		// The length of a key. Only the copy of the keys finds this.
		"snap/db is not usable": func(t *testing.T, db, _ string) { replace(t, db, "\x0b/k/00000250", "\x7f/k/00000250") },
	} {
		t.Run(reason, func(t *testing.T) {
			dir := clone(t, original)
			damage(t, dir+"/data/member/snap/db", only(t, dir+"/data/member/wal/*.wal"))
			contains(t, refusal(t, rusd, dir, adopt), "cannot adopt etcd's data directory "+dir, reason)
		})
	}
}

func TestARunningEtcdIsLeftAlone(t *testing.T) {
	m := start(t, etcds["3.6"], t.TempDir())
	m.Put(t, 1, 1)
	// In the second directory only the WAL is locked, as for a moment during a defragmentation.
	copied := clone(t, m.Dir)
	h.Check(t, os.RemoveAll(copied+"/data/member/wal"))
	for _, flag := range []string{"--data-dir=" + m.DataDir(), "--wal-dir=" + m.DataDir() + "/member/wal"} {
		contains(t, refusal(t, rusd, copied, adopt, flag), "is running on it")
	}
	m.Put(t, 2, 1)
	equal(t, "staged files", strings.Contains(tree(t, m.Dir), "adopting"), false)
}

func TestEtcd34IsTooOld(t *testing.T) {
	etcd := h.EtcdBin() + "-3.4"
	if _, err := os.Stat(etcd); err != nil {
		t.Skip("this system has no package of etcd 3.4")
	}
	dir, _ := stopped(t, etcd)
	contains(t, refusal(t, rusd, dir, adopt), "3.4.0", "rusd adopts 3.5 to 3.7")
}

func TestKeysOfTheV2APIAreNotDropped(t *testing.T) {
	// The key is in the WAL only, or in a snapshot file too.
	for _, snapshots := range []string{"--snapshot-count=10000", "--snapshot-count=3"} {
		m := start(t, etcds["3.5"], t.TempDir(), "--enable-v2", snapshots)
		response := h.Need(http.PostForm(m.ClientURL+"/v2/keys/queue", url.Values{"value": {"v"}}))(t)
		response.Body.Close()
		equal(t, "status", response.StatusCode, http.StatusCreated)
		m.live(t)
		m.stop(t)
		contains(t, refusal(t, rusd, m.Dir, adopt), "keys of the v2 API")
		// etcd then starts from an older file, or from the beginning of the WAL.
		for _, file := range slices.Backward(h.Need(filepath.Glob(m.DataDir() + "/member/snap/*.snap"))(t)) {
			h.Check(t, os.Truncate(file, 100))
			contains(t, refusal(t, rusd, m.Dir, adopt), "it has keys of the v2 API")
		}
	}
}

func TestAFullDiskIsRefusedAndAMountPointIsAdopted(t *testing.T) {
	original, want := stopped(t, etcds["3.7"])
	dir := t.TempDir()
	// The mounts exist only in a namespace of the server's own.
	onTmpfs := func(size string) string {
		script := `#!/bin/sh
exec unshare --mount sh -ec 'mkdir -p $1; mount -t tmpfs -o size=$0 none $1; cp -a --sparse=always $2/. $1; shift 2; exec "$@"' ` +
			strings.Join([]string{size, dir + "/data/member", original + "/data/member", rusd, `"$@"`}, " ")
		bin := t.TempDir() + "/rusd"
		run(t, "sh", "-c", `printf %s "$1" >"$0" && chmod +x "$0"`, bin, script)
		return bin
	}
	if os.Getuid() != 0 || exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("it needs a mount namespace")
	}
	h.Check(t, os.MkdirAll(dir+"/data/member", 0o700))
	contains(t, refusal(t, onTmpfs("2m"), dir, adopt), "its data is unchanged", "more bytes and must leave", "bytes are free")
	equal(t, "state", start(t, onTmpfs("200m"), dir, adopt).state(t), want)
}
