package operations

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const (
	// shellSetup is the chapter whose commands come before each step.
	shellSetup = "Preparing the shell"
	// connecting is the chapter that sets the endpoints, on the pages whose commands have none.
	connecting = "Connecting to the cluster"
	// production is the chapter whose commands are in docs/guides/production.md.
	production = "A complete configuration"
)

// runbookChapters returns the chapters that have commands. Those of a runbook are named "PAGE: CHAPTER".
func runbookChapters() map[string]h.Chapter {
	chapters := map[string]h.Chapter{
		"replacing: By hand": h.Chapters("guides/replacing.md")["By hand"],
		"restore: Steps":     h.Chapters("guides/restore.md")["Steps"],
		production:           h.Chapters("guides/production.md")[production],
	}
	for _, page := range []string{
		"runbooks", "bootstrap", "new-address", "rotating-the-ca", "quorum-loss", "full-quota", "upgrading",
	} {
		for title, chapter := range h.Chapters("guides/" + page + ".md") {
			if len(chapter) > 0 && (title != shellSetup || page == "runbooks") {
				chapters[page+": "+title] = chapter
			}
		}
	}
	return chapters
}

// tasks follow the pages that docs/guides/runbooks.md lists. Those in one list run in order, on one cluster.
// Each begins with the one value "first" under /app/.
var tasks = map[string][]struct {
	chapter string
	follow  func(*hosts)
}{
	"members": {
		{"upgrading: Steps", (*hosts).upgrade},
		{"bootstrap: Steps", (*hosts).requireCertificates},
		{"full-quota: Steps", (*hosts).fillQuota},
		{"replacing: By hand", (*hosts).replaceMember},
	},
	"production": {
		{production, (*hosts).checkProduction},
		{"rotating-the-ca: Steps", (*hosts).rotateCA},
		{"new-address: Steps", (*hosts).moveMember},
	},
	"recovery": {
		{"restore: Steps", (*hosts).followBackupGuides},
		{"quorum-loss: Steps", (*hosts).loseQuorum},
	},
}

// RUSD_TEST_LAST_RELEASE is the program to upgrade from. Without it, the upgrade is a rolling restart.
func TestRunbooks(t *testing.T) {
	t.Parallel()
	chapters := runbookChapters()
	untested := maps.Clone(chapters)
	delete(untested, "runbooks: "+shellSetup)
	for name, list := range tasks {
		for _, task := range list {
			if len(chapters[task.chapter]) == 0 {
				t.Errorf("the manual has no commands in the chapter %q", task.chapter)
			}
			delete(untested, task.chapter)
		}
		t.Run(name, func(t *testing.T) {
			// The PID namespace ends the servers even if this process is killed.
			namespace.Run(t, syscall.CLONE_NEWNET|syscall.CLONE_NEWPID, func(t *testing.T) {
				s := newHosts(t)
				s.bootstrap(name)
				for _, task := range list {
					s.etcdctl(1, "del /app/ --prefix")
					s.etcdctl(1, "put /app/a first")
					task.follow(s)
					for heading := range chapters[task.chapter] {
						if !slices.Contains(s.followed, heading) {
							t.Errorf("the commands under %q were not run", heading)
						}
					}
				}
			})
		})
	}
	for chapter := range untested {
		t.Errorf("the chapter %q has no test", chapter)
	}
}

// A page repeats the steps that its reader should not have to look up. The other tests run the originals.
func TestRepeatedCommandsEqualTheirOriginals(t *testing.T) {
	t.Parallel()
	compare := func(page, chapter, heading, original string) {
		if got := strings.Join(h.Chapters("guides/" + page + ".md")[chapter][heading], "\n"); got != original {
			t.Errorf("%s.md has under %q:\n%s\nexpected:\n%s", page, heading, got, original)
		}
	}
	// The copies are for an interactive shell, so they lack the first line, which sets its options.
	_, shell, _ := strings.Cut(h.Chapters("guides/runbooks.md")[shellSetup][shellSetup][0], "\n")
	for _, page := range []string{"production", "snapshots"} {
		compare(page, shellSetup, shellSetup, shell)
	}
	withoutCluster, _, _ := strings.Cut(shell, "\nCLUSTER=")
	for _, page := range []string{"replacing", "quorum-loss", "full-quota", "undelete", "regions"} {
		compare(page, shellSetup, shellSetup, withoutCluster)
	}
	for _, page := range []string{"rusdctl", "access", "rollback"} {
		compare(page, connecting, connecting, h.Chapters("guides/isolation.md")[connecting][connecting][0])
	}
	const add = "Add the new member"
	compare("regions", "Failing over", add, h.Chapters("guides/replacing.md")["By hand"][add][0])
}

func (s *hosts) bootstrap(list string) {
	server := h.SubjectBin()
	if list == "members" {
		server = cmp.Or(os.Getenv("RUSD_TEST_LAST_RELEASE"), server)
	}
	for n := 1; n <= 3; n++ {
		s.install(n, server)
	}
	s.follow("Create the CA", 1)
	s.follow("Issue a member certificate", 1, 2, 3)
	if list == "production" {
		s.configureForProduction()
	} else {
		s.follow("Configure the member", 1, 2, 3)
	}
	s.startAll()
}

func (s *hosts) startAll() {
	s.follow("Start the member", 1, 2, 3)
	s.follow("Finish the bootstrap", 1, 2, 3)
}

// expect checks that these hosts are the cluster's voters, and that each has these values under /app/.
func (s *hosts) expect(values string, on ...int) {
	s.t.Helper()
	s.follow("Check the cluster", on[0])
	members := s.etcdctl(on[0], "member list")
	if strings.Count(members, "\n") != len(on) {
		s.t.Errorf("expected the members %v:\n%s", on, members)
	}
	for _, n := range on {
		contains(s.t, members, fmt.Sprintf(", started, m%d, https://%s:2380, https://%[2]s:2379, false", n, s.address(n)))
		if got := strings.Join(strings.Fields(s.etcdctl(n, "get /app/ --prefix --print-value-only")), " "); got != values {
			s.t.Errorf("m%d has %q, expected %q", n, got, values)
		}
	}
}

func (s *hosts) requireCertificates() {
	for _, c := range []struct {
		certificate, port string
		isAccepted        bool
	}{{"root", "2379", true}, {"", "2379", false}, {"m1", "2380", true}, {"root", "2380", false}, {"", "2380", false}} {
		command := "curl -fsS --cacert ca.crt https://10.0.0.2:" + c.port + "/version"
		if c.certificate != "" {
			command += fmt.Sprintf(" --cert %s.crt --key %[1]s.key", c.certificate)
		}
		if _, err := s.try(1, command); (err == nil) != c.isAccepted {
			s.t.Errorf("%+v: %v", c, err)
		}
	}
}

func (s *hosts) replaceMember() {
	s.kill(3)
	s.run(3, "mv /var/lib/rusd/data /var/lib/rusd/lost; systemctl start --no-block rusd")
	await(s.t, "add it again. Do not start it from a backup", func() string { return read(s.root(3) + "/log") })
	s.kill(3)
	s.set("OLD", "m9")
	_, err := s.try(1, strings.Join(s.steps["Remove the old member"], "\n"))
	contains(s.t, err, "no member is named m9")
	s.set("OLD", "m3")
	s.follow("Remove the old member", 1)

	s.install(4, h.SubjectBin())
	s.follow("Issue a member certificate", 4)
	s.follow("Configure the member", 4)
	s.set("PEER", "10.0.0.1")
	s.follow("Add the new member", 4)
	s.expect("first", 1, 2, 4)
}

func (s *hosts) loseQuorum() {
	s.kill(2, 3)
	s.follow("Stop every old member", 1, 2, 3)
	contains(s.t, s.follow("Choose the member to keep", 1), " of term ")
	s.follow("Force a new cluster", 1)
	s.follow("Restart without the flag", 1)
	s.set("PEER", "10.0.0.1")
	s.follow("Add the new member", 2, 3)
	s.expect("first", 1, 2, 3)

	s.kill(1)
	s.etcdctl(2, "put /app/b second")
}

const smallQuota = 1 << 20

func (s *hosts) fillQuota() {
	_, err := s.try(1, "sed -i '/^quota-backend-bytes/s/=.*/= true/' /etc/rusd/rusd.toml; systemctl reload rusd")
	contains(s.t, err, "invalid value true for member.quota-backend-bytes")
	for n := 1; n <= 3; n++ {
		s.run(n, fmt.Sprintf("sed -i '/^quota-backend-bytes/s/=.*/= %d/' /etc/rusd/rusd.toml; systemctl reload rusd", smallQuota))
	}
	s.awaitSizes(func(_, quota int64) bool { return quota == smallQuota })
	const putLarge = "head -c 300000 /dev/urandom | etcdctl --endpoints $HOST:2379 put /large"
	for _, remedy := range []func(){
		func() { s.follow("Compact the history", 1) },
		func() { s.follow("Raise the quota", 1, 2, 3) },
	} {
		await(s.t, "database space exceeded", func() string {
			_, err := s.try(1, putLarge)
			return fmt.Sprint(err)
		})
		await(s.t, "NOSPACE", func() string { return s.etcdctl(1, "alarm list") })
		remedy()
		s.awaitSizes(func(size, quota int64) bool { return size < quota/2 })
		contains(s.t, s.follow("Compare the size with the quota", 1), "DB SIZE", "QUOTA")
		s.follow("Disarm the alarm", 1)
		s.run(1, "put() { "+putLarge+"; }; retry put")
	}
	s.expect("first", 1, 2, 3)
}

// awaitSizes waits until a condition holds for the database size and the quota of each member.
func (s *hosts) awaitSizes(holds func(size, quota int64) bool) {
	s.t.Helper()
	h.Check(s.t, h.Until(patience, func() error {
		var members []struct {
			Status struct{ DbSize, DbSizeQuota int64 }
		}
		status, err := s.try(1, "etcdctl --endpoints $HOST:2379 endpoint status --cluster -w json")
		if err != nil {
			return err
		}
		h.Check(s.t, json.Unmarshal([]byte(status), &members))
		for _, m := range members {
			if len(members) != 3 || !holds(m.Status.DbSize, m.Status.DbSizeQuota) {
				return fmt.Errorf("sizes and quotas: %+v", members)
			}
		}
		return nil
	}))
}

func (s *hosts) upgrade() {
	s.withSteps("snapshots.md", []string{"Saving"}, func() { s.follow("Save a snapshot", 1) })
	contains(s.t, s.follow("Save the data before the upgrade", 1), "Snapshot saved at before-upgrade.db")
	s.set("PACKAGE", h.SubjectBin())
	for n := 1; n <= 3; n++ {
		s.follow("Upgrade one member", n)
		s.etcdctl(n, fmt.Sprintf("put /app/m%d m%[1]d", n))
		if starts := s.run(n, `grep "starting an etcd server" "$ROOT/log" | grep -c rusd-version`); starts != "2\n" {
			s.t.Errorf("starts of m%d: %s", n, starts)
		}
	}
	s.expect("first m1 m2 m3", 1, 2, 3)
	contains(s.t, s.follow("Check the versions", 1), " on m1, m2, m3.", "Blockers: 0.")
	if lastRelease := os.Getenv("RUSD_TEST_LAST_RELEASE"); lastRelease != "" {
		for _, program := range []string{lastRelease, h.SubjectBin()} {
			s.set("PACKAGE", program)
			s.follow("Upgrade one member", 2)
			s.expect("first m1 m2 m3", 1, 2, 3)
		}
	}
}
