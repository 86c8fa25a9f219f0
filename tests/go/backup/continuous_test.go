package backup

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

const quickBackup = "--backup-interval=50ms"

type listing struct {
	Windows []struct {
		Timeline int
		From, To struct {
			Revision int64
			Time     string
		}
	}
	Bases   int
	Problem *string
}

// awaitArchived waits until the archive has all that the member has applied.
func (m member) awaitArchived(t *testing.T, url string) (listed listing) {
	t.Helper()
	// The write also carries earlier entries that made no revision.
	revision := h.Need(m.Client.Put(m.Ctx, "/mark", ""))(t).Header.Revision
	err := h.UntilSlowly(2*h.Patience, func() error {
		out, err := exec.Command(rusd.tool, "backup", "list", url, "-wjson").Output()
		if err != nil {
			return err
		}
		listed = listing{}
		h.Check(t, json.Unmarshal(out, &listed))
		if n := len(listed.Windows); n == 0 || listed.Windows[n-1].To.Revision < revision {
			return fmt.Errorf("revision %d is not in %s", revision, out)
		}
		return nil
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, m.LogTail(20))
	}
	return listed
}

// rusdctl returns the exit status and the output.
func (m member) rusdctl(t *testing.T, input string, args ...string) (int, string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), h.RusdctlBin(), args...)
	cmd.Args = append(cmd.Args, "--endpoints="+m.Addr, "--user=root:secret", "--command-timeout=1m", "--dial-timeout=1m")
	cmd.Env, cmd.Stdin = h.CleanEnv(), strings.NewReader(input)
	out, _ := cmd.CombinedOutput()
	return cmd.ProcessState.ExitCode(), string(out)
}

func (m member) awaitFinding(t *testing.T, finding string) {
	t.Helper()
	h.Check(t, h.UntilSlowly(h.Patience, func() error {
		if _, out := m.rusdctl(t, "", "doctor", "--skip-hash"); !strings.Contains(out, finding) {
			return fmt.Errorf("no %q in\n%s", finding, out)
		}
		return nil
	}))
}

func TestARusdFollowerBacksUpEtcdAndEtcdRestoresIt(t *testing.T) {
	t.Parallel()
	url := "file://" + t.TempDir()
	follower := h.Options{Bin: rusd.server, Flags: []string{quickBackup, "--backup-url=" + url}}
	c := h.Need(h.StartCluster([]h.Options{{Bin: etcd.server}, {Bin: etcd.server}, follower}, "--bcrypt-cost=4"))(t)
	t.Cleanup(c.Close)
	h.Check(t, c.Lead(c.Members[0]))
	m := connect(t, c.Members[0].Server, "root")
	m.awaitArchived(t, url)
	m.liveAndCompact(t)
	m = m.secure(t)
	m.WriteHistory(t)
	equal(t, "windows", len(m.awaitArchived(t, url).Windows), 1)
	want := m.State(t)

	run(t, rusd.tool, "backup", "verify", url)
	file := filepath.Join(t.TempDir(), "snapshot.db")
	run(t, rusd.tool, "backup", "restore", url, "--output", file)
	equal(t, "the restored state", etcd.start(t, etcd.restore(t, file)).State(t), want)
}

func TestUndeleteWritesBackWhatItHasShown(t *testing.T) {
	t.Parallel()
	url := "file://" + t.TempDir()
	m := rusd.start(t, t.TempDir(), quickBackup, "--backup-url="+url).secure(t)
	kept, gone := h.Need(m.Client.Grant(m.Ctx, 7200))(t).ID, h.Need(m.Client.Grant(m.Ctx, 7200))(t).ID
	m.Put(t, 70, 10)
	for key, lease := range map[string]clientv3.LeaseID{"/k/kept": kept, "/k/gone": gone, "/k/changed": 0, "/other": 0} {
		h.Need(m.Client.Put(m.Ctx, key, "old", clientv3.WithLease(lease)))(t)
	}
	before := m.awaitArchived(t, url).Windows[0].To.Time
	// Stamps may repeat, so the deletion waits for a later one.
	for m.awaitArchived(t, url).Windows[0].To.Time == before {
	}
	h.Need(m.Client.Revoke(m.Ctx, gone))(t)
	h.Need(m.Client.Delete(m.Ctx, "/", clientv3.WithPrefix()))(t)
	last := h.Need(m.Client.Put(m.Ctx, "/k/changed", "new"))(t).Header.Revision
	h.Need(m.Client.Compact(m.Ctx, last))(t)

	undelete := func(status int, input string, flags []string, texts ...string) {
		t.Helper()
		got, out := m.rusdctl(t, input, append([]string{"undelete", "/k/", "--from", url, "--to-time", before}, flags...)...)
		equal(t, out, got, status)
		for _, text := range texts {
			if !regexp.MustCompile(text).MatchString(out) {
				t.Fatalf("no %q in\n%s", text, out)
			}
		}
	}
	value := func(key string) string {
		for _, kv := range h.Need(m.Client.Get(m.Ctx, key))(t).Kvs {
			return fmt.Sprint(string(kv.Value), " ", kv.Lease)
		}
		return "absent"
	}
	undelete(0, "", []string{"--dry-run"}, `create +/k/kept`, `exists +/k/changed`, `lease is gone +/k/gone`, "71 of 73")
	undelete(1, "n\n", nil, "Nothing was written", `--to-revision \d+ --timeline 1`)
	undelete(1, "", nil, "Nothing was written")
	equal(t, "the revision", h.Need(m.Client.Get(m.Ctx, "k"))(t).Header.Revision, last)
	undelete(0, "y\n", nil, "Wrote 71 of 73")
	got := []string{value("/k/kept"), value("/k/gone"), value("/k/changed"), value("/other"), value("/k/00000000")}
	equal(t, "keys", strings.Join(got, ","), fmt.Sprintf("old %d,absent,new 0,absent,vvvvvvvvvv 0", kept))
	undelete(0, "", []string{"--yes", "--overwrite", "--expired-leases=detach", "-wjson"}, `"written": 2,`)
	equal(t, "keys", value("/k/gone")+","+value("/k/changed"), "old 0,old 0")
	before = "-24h"
	undelete(2, "", nil, "outside the restorable windows")

	m.awaitFinding(t, "The newest restorable state is")
	response := h.Need(http.Get(m.ClientURL + "/metrics"))(t)
	defer response.Body.Close()
	scrape := string(h.Need(io.ReadAll(response.Body))(t))
	rules := h.Need(os.ReadFile(filepath.Join(h.Root(), "packaging", "helm", "files", "alerts.yaml")))(t)
	names := regexp.MustCompile(`rusd_\w+`).FindAllString(string(rules), -1)
	equal(t, "metrics in the alert rules", len(names), 35)
	for _, name := range names {
		// This cluster has no standby. TestRegionalFailover reads that metric in one that has.
		equal(t, name, strings.Contains(scrape, "\n"+name), name != "rusd_standby_lag_seconds")
	}
}
