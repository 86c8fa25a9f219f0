package operations

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	h "rusd/tests/harness"
)

// The tasks of this file follow the guides on backups. Each begins with the one value "first" under /app/.

// withSteps runs a task with the steps of some chapters of a guide, and requires that it follows each of them.
func (s *hosts) withSteps(guide string, chapters []string, task func()) {
	s.t.Helper()
	page, steps := h.Chapters("guides/"+guide), h.Chapter{}
	for _, chapter := range chapters {
		if len(page[chapter]) == 0 {
			s.t.Fatalf("%s has no commands in the chapter %q", guide, chapter)
		}
		maps.Copy(steps, page[chapter])
	}
	others, before := maps.Clone(s.steps), len(s.followed)
	maps.Copy(s.steps, steps)
	task()
	s.steps = others
	for heading := range steps {
		if !slices.Contains(s.followed[before:], heading) {
			s.t.Errorf("the commands under %q in %s were not run", heading, guide)
		}
	}
}

func (s *hosts) followBackupGuides() {
	s.withSteps("snapshots.md", []string{"Saving", "Restoring"}, s.restoreSnapshot)
	s.withSteps("backup.md", []string{"Steps"}, s.setUpBackup)

	s.etcdctl(1, "del /app/b")
	s.set("TIME", s.putAndArchive("/marker", "before-the-mistake"))
	s.set("PREFIX", "/app/")
	s.etcdctl(1, "del /app/a")
	s.putAndArchive("/app/b", "after-the-mistake")
	preview := h.Chapters("guides/rollback.md")["Steps"]["Preview"][0]
	const variables = "export ETCDCTL_ENDPOINTS=$HOST:2379 URL=file:///mnt/backup/rusd KEY=/etc/rusd/backup.key\n"
	contains(s.t, s.run(1, variables+preview), "1 to create, 0 to change, 1 to delete")

	s.withSteps("undelete.md", []string{"Steps"}, s.undelete)
	s.withSteps("restore.md", []string{"Steps"}, s.restoreTime)
}

func (s *hosts) restoreSnapshot() {
	contains(s.t, s.follow("Save a snapshot", 2), "TOTAL KEYS")
	s.etcdctl(1, "put /app/b after-the-snapshot")
	s.restoreAll("restore-1", "Restore the snapshot", "Check the restored members")
}

func (s *hosts) setUpBackup() {
	s.follow("Create the archive's key", 1)
	contains(s.t, s.follow("Turn on the continuous backup", 1, 2, 3), "is healthy")
	contains(s.t, s.follow("Test a restore", 1), "is restorable from timeline 1.", "A restore matches the member's data.")

	const keep = "Keep a copy of the key"
	s.set("COPY", filepath.Join(s.t.TempDir(), "backup.key"))
	s.run(1, `age-keygen -o "$COPY" && cp "$COPY" other.key`)
	_, err := s.try(1, s.steps[keep][0])
	contains(s.t, err, "is encrypted to other keys")
	s.run(1, `cmp other.key "$COPY" && rm other.key "$COPY"`)
	contains(s.t, s.follow(keep, 1), "timeline 1: revision ", ": ok, ")

	// A member starts while its host lacks the mount.
	s.run(3, "unshare --mount sh -c 'mount -t tmpfs -o ro none /mnt/backup && systemctl restart rusd'; systemctl restart rusd")
}

func (s *hosts) undelete() {
	contains(s.t, s.follow("Find the deletion", 2), "DELETE\t/app/a")
	const who = "Who changed a key"
	history := strings.Replace(h.Chapters("guides/undelete.md")[who][who][0], "/app/color", "/app/a", 1)
	contains(s.t, s.run(2, history), "DELETE\t/app/a")
	const write = "Write the keys back"
	s.steps[write] = []string{"exec <<<y", s.steps[write][0]}
	contains(s.t, s.follow(write, 2), "Wrote 1 of 1 keys.")
	s.expect("first after-the-mistake", 1, 2, 3)
}

func (s *hosts) restoreTime() {
	// The page repeats the part of the runbooks' shell that it needs, so its commands must work with that part alone.
	s.follow("Prepare each shell", 1)
	s.steps[shellSetup] = append([]string{"set -euo pipefail"}, s.steps["Prepare each shell"]...)
	contains(s.t, s.follow("List the times that can be restored", 1), "timeline 1: revision ")
	contains(s.t, s.follow("Find the bad write", 1), "DELETE\t/app/a")
	contains(s.t, s.follow("Try the time", 1), "/app/a\nfirst\n")
	// etcdutl has no such command, so no script expects its log.
	const restore = "rusdutl backup restore file:///mnt/backup/rusd --backup-identity /etc/rusd/backup.key --data-dir spare 2>&1"
	if printed := s.run(1, restore); strings.Contains(printed, "\tinfo\t") {
		s.t.Errorf("the restore logs:\n%s", printed)
	}
	contains(s.t, s.restoreAll("restore-2", "Restore each member", "Check the cluster and its backup"), "from timeline 2.")
}

// restoreAll replaces the cluster, and returns the output of the check. The cluster must then have only its first key,
// and a raised revision.
func (s *hosts) restoreAll(token, restore, check string) string {
	revision := func(command string) (revision int64) {
		_, rest, _ := strings.Cut(s.etcdctl(1, command+" -w fields"), `"Revision" : `)
		h.Need(fmt.Sscan(rest, &revision))(s.t)
		return revision
	}
	before := revision("get /app/b")
	s.follow("Stop the old members", 1, 2, 3)
	s.set("TOKEN", token)
	contains(s.t, s.follow(restore, 1, 2, 3), " keys at revision ", " of cluster ")
	s.follow("Start the restored members", 1, 2, 3)
	output := s.follow(check, 1)
	contains(s.t, output, "is healthy")
	s.expect("first", 1, 2, 3)
	// The clock adds 100 revisions in a millisecond.
	if after := revision("put /app/b after-the-restore"); after < max(before+1000, 1e12) {
		s.t.Errorf("the restored cluster serves revision %d after %d", after, before)
	}
	return output
}

var timestamp = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+Z`)

// putAndArchive writes a key, waits until the archive has that value, and returns the time of the key's first change there.
func (s *hosts) putAndArchive(key, value string) string {
	s.etcdctl(1, "put "+key+" "+value)
	var history string
	await(s.t, value, func() string {
		history, _ = s.try(1, "rusdutl backup history file:///mnt/backup/rusd --backup-identity /etc/rusd/backup.key "+key)
		return history
	})
	return timestamp.FindString(history)
}
