package explorer

import (
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	h "rusd/tests/harness"
)

// filesIn lists the regular files below a directory, which may be changing, by their relative paths in order.
func filesIn(dir string) (names []string) {
	filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			names = append(names, h.Must(filepath.Rel(dir, path)))
		}
		return nil
	})
	slices.Sort(names)
	return names
}

// copyTree leaves out the files that disappear meanwhile.
func copyTree(from, to string) {
	for _, name := range filesIn(from) {
		if content, err := os.ReadFile(filepath.Join(from, name)); err == nil {
			h.Must(0, os.MkdirAll(filepath.Dir(filepath.Join(to, name)), 0o700))
			h.Must(0, os.WriteFile(filepath.Join(to, name), content, 0o600))
		}
	}
}

// checksums has one for each file of a directory.
type checksums map[string]uint32

// fingerprint leaves out lock files, which hold no data.
func fingerprint(dir string) checksums {
	sums := checksums{}
	for _, name := range filesIn(dir) {
		if file, err := os.Open(filepath.Join(dir, name)); err == nil {
			sum := crc32.NewIEEE()
			io.Copy(sum, file)
			file.Close()
			sums[name] = sum.Sum32()
		}
	}
	maps.DeleteFunc(sums, func(name string, _ uint32) bool { return filepath.Base(name) == "LOCK" })
	return sums
}

// withEnginesOf has the current checksums of each sled or redb engine that existed and still exists. Opening rewrites
// sled's files, and repairs redb's after a kill. So only the comparison with the model shows that the data is unchanged.
func (before checksums) withEnginesOf(dir string) checksums {
	now := fingerprint(dir)
	isKept := func(name string, _ uint32) bool {
		engine, _, isSled := strings.Cut(name, "-sled/")
		if isSled {
			name = engine + "-sled/db"
		}
		_, existed := before[name]
		_, exists := now[name]
		return (isSled || filepath.Base(name) == "data.redb") && existed && exists
	}
	kept, others := maps.Clone(now), maps.Clone(before)
	maps.DeleteFunc(kept, func(name string, sum uint32) bool { return !isKept(name, sum) })
	maps.DeleteFunc(others, isKept)
	maps.Copy(others, kept)
	return others
}

// changes describes how a directory differs from its earlier fingerprint.
func (before checksums) changes(dir string) string {
	var all []string
	now := fingerprint(dir)
	for name, sum := range before {
		if other, exists := now[name]; !exists {
			all = append(all, "deleted "+name)
		} else if other != sum {
			all = append(all, "changed "+name)
		}
		delete(now, name)
	}
	for name := range now {
		all = append(all, "created "+name)
	}
	slices.Sort(all)
	if len(all) > 6 {
		all = append(all[:6], fmt.Sprint(len(all)-6, " more"))
	}
	return strings.Join(all, ", ")
}
