package operations

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// tutorials has the chapters of each page in docs/tutorials, in order. A chapter's title is followed by the output that
// shows its success. The page must show that output too.
var tutorials = map[string][][]string{
	"backup.md": {
		{"Start a server with a backup", "OK\nOK\nOK\n"},
		{"Check the archive", "Revision 4 is restorable from timeline 1.", "timeline 1: revision"},
		{"Destroy the server", "Connection refused"},
		{"Restore it", "replayed timeline 1 to revision 4 ", "restored 3 keys", shopKeys, "is restorable from timeline 2."},
		{"Delete a prefix by mistake", "3\n", "DELETE\t/shop/color", "DELETE\t/shop/price", "DELETE\t/shop/size"},
		{"Undelete the keys", "Wrote 3 of 3 keys.", shopKeys},
		{"Clean up"},
	},
	"cluster.md": {
		{"Start three members", "\nOK\n"},
		{"Find the leader", "Healthy voters: 3 of 3.", " leader "},
		{"Kill the leader", "OK\n", "is unreachable"},
		{"Restart it", "Healthy voters: 3 of 3."},
		{"Lose a disk", "OK\n"},
		{"Replace the member", "news\nm3 has lost its disk\n", "m1, m2, m3 have the same keys", "decided to promote m3"},
		{"Clean up"},
	},
	"access.md": {
		{"Start a server that requires a login", "user name is empty", "Revision 1 is restorable from timeline 1."},
		{"Declare the application in a file", "Made 5 changes. The cluster matches the file."},
		{"Work as the application", "OK\nOK\nError: etcdserver: permission denied"},
		{"Reach the quota", `quota exceeded for prefix "/shop/": the limit is 2 keys`, "enforce  1 "},
		{"Raise the quota", "max-keys = 100 (was max-keys = 2)", "\nOK\n"},
		{"Find out who changed a key", "    -blue\n    +red\n"},
		{"Clean up"},
	},
}

const shopKeys = "/shop/color\nblue\n/shop/price\n42\n/shop/size\nlarge\n"

func TestTutorials(t *testing.T) {
	if h.SelfCheck() {
		t.Skip("etcd has no continuous backup or automatic membership")
	}
	t.Parallel()
	for _, entry := range h.Need(os.ReadDir(filepath.Join(h.Root(), "docs/tutorials")))(t) {
		t.Run(entry.Name(), func(t *testing.T) {
			// The tutorials use fixed ports. The PID namespace ends their servers.
			namespace.Run(t, syscall.CLONE_NEWNET|syscall.CLONE_NEWPID, func(t *testing.T) {
				namespace.IP(t, "link set lo up")
				output := followTutorial(t, entry.Name())
				if entry.Name() == "access.md" {
					// The page shows a terminal's table. In a pipe, the user is the last field.
					contains(t, output, "\t/shop/color\tblue\tshop\n", "\t/shop/color\tred\troot\n")
				}
			})
		})
	}
}

// followTutorial runs all commands of a page in one shell, which starts in a stand-in for a built clone.
func followTutorial(t *testing.T, page string) string {
	const separator = "-- next chapter --\n"
	chapters, script := h.Chapters("tutorials/"+page), ""
	for _, chapter := range tutorials[page] {
		title := chapter[0]
		script += strings.Join(chapters[title][title], "\n") + "\necho " + separator
		delete(chapters, title)
	}
	for title, chapter := range chapters {
		if len(chapter) > 0 {
			t.Errorf("the chapter %q has no test", title)
		}
	}

	clone, tmp := t.TempDir(), t.TempDir()
	h.Check(t, os.Mkdir(clone+"/target", 0o700))
	h.Check(t, os.Symlink(h.Need(filepath.Abs(filepath.Dir(h.SubjectBin())))(t), clone+"/target/release"))
	h.Check(t, os.Symlink(filepath.Join(h.Root(), "config"), clone+"/config"))
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script)
	cmd.Dir, cmd.WaitDelay = clone, time.Second
	// An unoptimized build on a busy machine needs longer timeouts than a reader does.
	cmd.Env = append(h.CleanEnv(), "TMPDIR="+tmp, "ETCDCTL_DIAL_TIMEOUT=10s", "ETCDCTL_COMMAND_TIMEOUT=60s")
	output, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}

	printed, text := strings.Split(string(output), separator), read(filepath.Join(h.Root(), "docs/tutorials", page))
	for i, chapter := range tutorials[page] {
		_, shown, _ := strings.Cut(text, "\n## "+chapter[0]+"\n")
		shown, _, _ = strings.Cut(shown, "\n## ")
		contains(t, shown, chapter[1:]...)
		contains(t, printed[i], chapter[1:]...)
	}
	if left := h.Need(os.ReadDir(tmp))(t); len(left) > 0 {
		t.Errorf("the tutorial has left %v", left)
	}
	return string(output)
}
