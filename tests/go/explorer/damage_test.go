package explorer

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// damageData spoils one file of a stopped member, and starts it again.
func (w *world) damageData(t turn) {
	m := w.rusdNear(t.m)
	if m == nil || !w.mayDamage(m) {
		return
	}
	pick(t, m.stop, m.kill)()
	w.keepIntact(m)
	// What an adoption or a revert has kept is not read again.
	names := slices.DeleteFunc(filesIn(m.dataDir), func(name string) bool {
		return filepath.Base(name) == "LOCK" || strings.Contains(name, "etcd-kept") || strings.Contains(name, ".reverted")
	})
	source := m.past
	if t.variant == "foreign" {
		source = w.otherCluster() + "/data"
	}
	name := w.spoil(t, m.dataDir, names, source)
	m.mayExit, m.isDamaged = true, true
	w.mayLose.Store(len(w.members) == 1 && strings.HasPrefix(name, "member/wal/"))
	w.until(func() {})
	if t.IntN(2) == 0 {
		w.check(t, m)
	}
	w.start(m)
}

// keepIntact copies the directory of a stopped member, for the remedies that put files back.
func (w *world) keepIntact(m *member) {
	os.RemoveAll(m.intact)
	m.intact = w.scratch("intact")
	copyTree(m.dataDir, m.intact)
}

func (w *world) damageArchive(t turn) {
	source := w.archive.dir
	if t.variant == "foreign" {
		source = w.otherCluster() + "/archive"
	}
	// The kind is drawn first, since most objects are segments.
	kind := pick(t, "/base/", ".seg", ".seg", ".json")
	names := slices.DeleteFunc(filesIn(w.archive.dir), func(name string) bool { return !strings.Contains(name, kind) })
	w.archive.spoilt[w.spoil(t, w.archive.dir, names, source)] = true
	w.archive.promised = 0
	w.until(func() {})
}

// spoil damages the first of the files, in a drawn order, that the variant can change. It returns its name.
func (w *world) spoil(t turn, dir string, names []string, source string) string {
	salt := t.Uint64()
	slices.SortStableFunc(names, func(a, b string) int { return dice(salt, a).IntN(1<<30) - dice(salt, b).IntN(1<<30) })
	for _, name := range names {
		path := filepath.Join(dir, name)
		content, err := os.ReadFile(path)
		// Files are allocated ahead. Damage to the zeros at their end would mostly go unread.
		used := len(bytes.TrimRight(content, "\x00"))
		if err != nil || used == 0 {
			continue
		}
		spoilt, at := slices.Clone(content), int(t.Float64()*float64(used))
		switch t.variant {
		case "flip":
			spoilt[at] ^= 1 << t.IntN(8)
		case "truncate":
			spoilt = spoilt[:at]
		case "stale", "foreign":
			if spoilt = counterpart(source, name, source == dir); spoilt == nil || bytes.Equal(spoilt, content) {
				continue
			}
		}
		w.logf("%s %s", t.variant, name)
		if t.variant == "delete" {
			os.Remove(path)
		} else if os.WriteFile(path, spoilt, 0o600) != nil {
			w.logf("there was no room for all of it")
		}
		return name
	}
	return ""
}

// counterpart is the file of the same name in another tree, or else the first of the same kind.
func counterpart(tree, name string, mustDiffer bool) []byte {
	if content, err := os.ReadFile(filepath.Join(tree, name)); err == nil && !mustDiffer {
		return content
	}
	for _, other := range filesIn(tree) {
		if other != name && filepath.Ext(name) != "" && filepath.Ext(other) == filepath.Ext(name) && filepath.Dir(other) == filepath.Dir(name) {
			content, _ := os.ReadFile(filepath.Join(tree, other))
			return content
		}
	}
	return nil
}

// otherCluster is a directory with the "data" and the "archive" of a stopped cluster that has a longer history.
func (w *world) otherCluster() string {
	if w.donor != "" {
		return w.donor
	}
	w.donor = h.Must(os.MkdirTemp(w.dir, "other"))
	h.Check(w.t, os.Mkdir(w.donor+"/archive", 0o700))
	flags := []string{"--initial-cluster-token=other", "--backup-url=file://" + w.donor + "/archive", "--backup-interval=50ms"}
	if w.config.has("engine") {
		flags = append(flags, "--storage-engine="+w.config["engine"])
	}
	server := h.Need(h.Start(h.Options{Bin: h.SubjectBin(), Dir: w.donor, Flags: flags}))(w.t)
	defer server.Close()
	conn := h.Must(h.Dial(server.Addr))
	defer conn.Close()
	for n := range 300 {
		h.Need(pb.NewKVClient(conn).Put(w.within(time.Minute), &pb.PutRequest{Key: fmt.Append(nil, appPrefix, "key/", n), Value: []byte("foreign")}))(w.t)
	}
	h.Check(w.t, server.Terminate(patience))
	return w.donor
}
