package explorer

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// stagingKey is written only by a clone. It is among the keys that archived compares with the model.
const stagingKey = appPrefix + "key/staging"

// cloneVolumes starts a second cluster from copies of all volumes, with the same flags and so the same archive. Neither
// may harm the other's backup. In the variant "stopped" the original is down meanwhile, and in "old" the copies are stale.
func (w *world) cloneVolumes(t turn) {
	w.recover()
	if w.archive.isBroken || w.archive.mayHaveHole() {
		return
	}
	clones := w.startClones(t.variant)
	killClones := func() {
		for _, clone := range clones {
			clone.kill()
		}
	}
	defer killClones()
	// The stale copies were made of running members, so they may be torn. Others may have damage that was not read yet.
	if err := eventually(patience, func() error {
		_, err := pb.NewKVClient(clones[0].Conn).Put(w.within(attempt), &pb.PutRequest{Key: []byte(stagingKey)})
		return err
	}); err != nil && (t.variant == "old" || slices.ContainsFunc(w.members, func(m *member) bool { return m.mayExit })) {
		w.logf("the clone does not serve: %v; %s", err, clones[0].lastWords())
	} else if err != nil {
		w.abort(6, "a clone does not serve", "%v; %s", err, clones[0].lastWords())
	}
	r := w.run(w.client(h.RusdctlBin(), clones, "backup now"))
	w.logf("backup now of the clone: %s", r)

	w.recoverMembers()
	w.write(t)
	own := w.awaitOwnLine()
	killClones()
	hasForked := slices.ContainsFunc(w.lines(), w.isLineOfClone)
	if r.ok() && !hasForked {
		w.abort(2, "an uploaded write of a clone is gone", "%+v", w.windows())
	}
	if _, err := w.archived(); errors.As(err, new(mismatch)) {
		w.abort(2, "the newest point has the data of a clone", "%v", err)
	} else if hasForked && (err == nil || !strings.Contains(err.Error(), "--timeline")) {
		w.report(2, "a restore does not ask which line to take", "%v; %+v", err, w.windows())
	}
	w.removeOtherLines(own)
	w.recoverBackup()
	if _, err := w.archived(); err != nil {
		w.abort(6, "the removal of a clone's lines does not end the fork", "%v", err)
	}
}

// startClones runs all copies on one host that has every peer address, so that they reach only each other.
func (w *world) startClones(variant string) (clones []*member) {
	cluster := &h.Cluster{}
	w.t.Cleanup(cluster.Close)
	for _, m := range w.members {
		if variant == "stopped" {
			m.stop()
		}
		m.signal(syscall.SIGSTOP)
	}
	for _, m := range w.members {
		clone := &member{host: stagingHost, dataDir: w.scratch("clone"), hasJoined: m.hasJoined}
		client, peer := fmt.Sprintf("10.0.0.%d:%d", stagingHost, 3000+m.host), fmt.Sprintf("10.0.1.%d:2380", m.host)
		clone.Member = h.Need(cluster.ReserveAt(h.Options{TLS: w.tls()}, client, peer))(w.t)
		h.Check(w.t, clone.createControls())
		copyTree(map[bool]string{false: m.dataDir, true: m.past}[variant == "old"], clone.dataDir)
		clones = append(clones, clone)
	}
	for i, m := range w.members {
		m.signal(syscall.SIGCONT)
		w.launch(clones[i])
	}
	return clones
}

// lines are the timelines that end a line of history.
func (w *world) lines() []int {
	var listed struct{ Lines []int }
	json.Unmarshal([]byte(w.run(rusdutl("backup list", w.archive.direct, "-w", "json")).stdout), &listed)
	return listed.Lines
}

// awaitOwnLine requires that the original's newest write becomes restorable, without any command.
func (w *world) awaitOwnLine() (line int) {
	h.Check(w.t, eventually(patience, w.follow))
	goal := w.model.reached
	if err := eventually(patience, func() error {
		for _, line = range w.lines() {
			if revision, err := w.archived(fmt.Sprint("--timeline=", line)); err == nil && revision >= goal {
				return nil
			}
		}
		return fmt.Errorf("no line has revision %d", goal)
	}); err != nil {
		w.abort(6, "a clone takes the backup away", "%v: %+v; doctor: %s", err, w.windows(), w.doctor().about(concernsBackup))
	}
	return line
}

func (w *world) isLineOfClone(line int) bool {
	r := w.run(w.backupTool("get", w.archive.direct, stagingKey, fmt.Sprint("--timeline=", line)))
	return r.ok() && strings.Contains(r.stdout, stagingKey)
}

// removeOtherLines follows the manual on a fork. The clone may also have added entries to the timeline before its own.
func (w *world) removeOtherLines(own int) {
	for range 4 {
		others := slices.DeleteFunc(w.lines(), func(line int) bool { return line == own })
		if len(others) == 0 {
			return
		}
		line := slices.Max(others)
		if err := eventually(notice, func() error {
			if advice := w.doctor().about(concernsBackup); !strings.Contains(advice, "archive has forked") {
				return fmt.Errorf("doctor: %q", advice)
			}
			return nil
		}); err != nil {
			w.report(3, "a fork is not reported", "%v", err)
		}
		w.logf("remedy: remove timeline %d", line)
		// The line of a stopped clone stays live for 125 upload intervals.
		var r result
		eventually(3*time.Minute, func() error {
			r = w.run(w.backupTool("remove", w.archive.url, fmt.Sprint("--timeline=", line), "--yes"))
			if strings.Contains(r.stderr, "is live") {
				time.Sleep(time.Second)
				return errors.New(r.stderr)
			}
			return nil
		})
		if !r.ok() {
			w.abort(6, "the line of a clone cannot be removed", "%s", r)
		}
	}
}
