package explorer

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	h "rusd/tests/harness"
)

// backupTool is a command of `rusdutl backup` that decrypts.
func (w *world) backupTool(command, url string, args ...string) program {
	if w.config.has("encryption") {
		args = append(args, "--backup-identity="+w.identity)
	}
	return rusdutl("backup "+command, append([]string{url}, args...)...)
}

type window struct {
	Timeline int
	From, To struct{ Revision int64 }
}

func (w *world) windows() []window {
	var listed struct{ Windows []window }
	json.Unmarshal([]byte(w.run(rusdutl("backup list", w.archive.direct, "-w", "json")).stdout), &listed)
	if n := len(listed.Windows); n > 0 {
		w.model.listings = append(w.model.listings, listing{time.Now(), listed.Windows[n-1].To.Revision})
	}
	return listed.Windows
}

// archived replays the archive to a point, whatever the faults of the store, and compares some keys with the model.
func (w *world) archived(point ...string) (int64, error) {
	const prefix = appPrefix + "key/"
	r := w.run(w.backupTool("get", w.archive.direct, append(point, prefix, "--prefix", "-w", "json")...))
	var answer struct {
		Header struct{ Revision int64 }
		Kvs    []*mvccpb.KeyValue
	}
	if !r.ok() || json.Unmarshal([]byte(r.stdout), &answer) != nil {
		return 0, errors.New(r.String())
	}
	got := state{}
	for _, kv := range answer.Kvs {
		got[string(kv.Key)] = digest(kv)
	}
	return answer.Header.Revision, w.agrees(got, answer.Header.Revision, prefix)
}

// restorable is the revision of the newest point. A replay is slow, so the listing is believed until an object has been
// spoilt. The final checks replay in any case.
func (w *world) restorable() (int64, error) {
	if windows := w.windows(); len(windows) > 0 && len(w.archive.spoilt) == 0 {
		return windows[len(windows)-1].To.Revision, nil
	}
	return w.archived()
}

// target is a point to restore: its flags, and the revisions that are right for it.
type target struct {
	name        string
	flags       []string
	least, most int64
}

// targetAt must have each write that the archive had before the moment, and none that was sent after it.
func (w *world) targetAt(moment time.Time) target {
	flags := []string{"--to-time=" + moment.UTC().Format("2006-01-02T15:04:05.000Z")}
	least := w.model.listed(moment.Add(-w.clockError))
	if isTimed {
		least = max(least, w.model.acknowledged(moment.Add(-slack)))
	}
	return target{"a time", flags, least, w.model.possible(moment.Add(w.clockError))}
}

func targetOf(revision int64) target {
	return target{"a revision", []string{fmt.Sprint("--to-revision=", revision)}, revision, revision}
}

// newest must have all that `backup list` or doctor has promised, unless objects have been destroyed since.
func (w *world) newest() target {
	return target{"the newest point", nil, w.archive.promised, 1 << 62}
}

func (w *world) judge(to target, revision int64, err error) {
	if err != nil {
		w.report(2, "a restore to "+to.name+" gives other data", "%v: %v", to.flags, err)
	} else if revision < to.least || revision > to.most {
		w.report(2, "a restore to "+to.name+" gives another point", "%v gives revision %d, which is not in %d to %d", to.flags, revision, to.least, to.most)
	}
}

// checkPoint is a cheap restore. A refusal breaks no rule.
func (w *world) checkPoint(to target) {
	if revision, err := w.archived(to.flags...); err == nil || errors.As(err, new(mismatch)) {
		w.logf("a restore to %s gives revision %d, of %d to %d", to.name, revision, to.least, to.most)
		w.judge(to, revision, err)
	} else {
		w.logf("a restore to %s is refused: %v", to.name, err)
	}
}

func (w *world) restore(t turn) {
	to := w.newest()
	if t.variant == "revision" && len(w.model.events) > 0 {
		to = targetOf(pick(t, w.model.events...).Kv.ModRevision)
	} else if t.variant == "time" && len(w.model.moments) > 0 {
		to = w.targetAt(pick(t, w.model.moments...))
	}
	dir := w.scratch("restored")
	defer os.RemoveAll(dir)
	p := w.backupTool("restore", w.archive.url, append(to.flags, keepHistory, "--data-dir="+dir+"/data")...)
	p.writes, p.isFresh = dir+"/data", true
	if w.operate(t, p).ok() {
		revision, err := w.inspect(dir)
		w.judge(to, revision, err)
	}
}

// verify promises that every window can be restored.
func (w *world) verify(t turn) {
	before := w.windows()
	if !w.operate(t, w.backupTool("verify", w.archive.url)).ok() {
		return
	}
	for _, old := range before {
		// Retention and merging delete objects meanwhile.
		err := eventually(notice, func() error {
			if !slices.ContainsFunc(w.windows(), func(now window) bool {
				return now.Timeline == old.Timeline && now.From.Revision <= old.To.Revision && old.To.Revision <= now.To.Revision
			}) {
				return nil
			}
			_, err := w.archived(fmt.Sprint("--timeline=", old.Timeline), fmt.Sprint("--to-revision=", old.To.Revision))
			return err
		})
		if err != nil {
			w.report(2, "verify passes a window that does not restore", "%+v: %v", old, err)
		}
	}
}

// undelete deletes all keys of the application, and brings them back from the archive.
func (w *world) undelete(t turn) {
	if w.follow() != nil {
		return
	}
	revision := w.model.reached
	then := w.model.at(revision, appPrefix)
	if len(then) > 300 || w.awaitArchived(revision, 3*time.Second) != nil {
		return
	}
	// After an acknowledged probe, no earlier write of a calm cluster is still on its way.
	w.deleteAll(t)
	w.write(t)
	wasWell := w.isCalm() && w.probe() == nil
	if w.follow() != nil {
		return
	}
	before := w.model.at(w.model.reached, appPrefix)
	p := w.rusdctl("undelete", appPrefix, "--from="+w.archive.url, fmt.Sprint("--to-revision=", revision), "--command-timeout=30s")
	p.argv = append(p.argv, map[string][]string{"absent": {"--yes"}, "overwrite": {"--yes", "--overwrite"}, "dry-run": {"--dry-run"}}[t.variant]...)
	if w.config.has("encryption") {
		p.argv = append(p.argv, "--backup-identity="+w.identity)
	}
	// For the history checker, its writes are calls without an answer. It runs up to twice.
	for _, kv := range then {
		for range 2 {
			w.model.record(&h.Call{Member: "undelete", Request: &request{Put: &pb.PutRequest{Key: kv.Key, Value: kv.Value}}, StartUs: w.model.nowUs()})
		}
	}
	r := w.operate(t, p)
	if !r.ok() {
		if wasWell && strings.Contains(r.stderr, "too large") {
			w.report(6, "undelete cannot write what a put has stored", "%s", r)
		}
		return
	}
	// A write that timed out under a fault may still arrive, so only a calm cluster can be compared.
	if !wasWell || w.follow() != nil {
		return
	}
	after := w.model.at(w.model.reached, appPrefix)
	if err := after.compare(before); t.variant == "dry-run" && err != nil {
		w.report(4, "undelete --dry-run changes keys", "%v", err)
	}
	for key, want := range then {
		if before[key] != nil && t.variant == "absent" {
			want = before[key]
		}
		if t.variant != "dry-run" && string(after[key].GetValue()) != string(want.Value) {
			w.report(2, "undelete leaves a key out", "%s is {%v}, and was {%v}; %s", key, after[key], want, r)
		}
	}
}

func (w *world) awaitArchived(revision int64, limit time.Duration) error {
	return eventually(limit, func() error {
		windows := w.windows()
		if len(windows) == 0 || windows[len(windows)-1].To.Revision < revision {
			return fmt.Errorf("revision %d is not in the windows %+v", revision, windows)
		}
		return nil
	})
}

// hasBackup says whether a member is there to upload.
func (w *world) hasBackup() bool { return w.config.has("backup") && w.rusdNear(w.members[0]) != nil }

// auditBackup restores a moment that is later than all faults, one in the middle of the run, and the newest point.
func (w *world) auditBackup() {
	if !w.hasBackup() || w.archive.isBroken {
		return
	}
	t := turn{dice(), "", w.members[0]}
	w.write(t)
	if w.follow() != nil || w.awaitArchived(w.model.reached, notice) != nil {
		return
	}
	// Only one revision is right for this moment.
	time.Sleep(w.clockError)
	late := time.Now()
	time.Sleep(w.clockError)
	if w.probe() != nil || w.follow() != nil || w.awaitArchived(w.model.reached, notice) != nil {
		return
	}
	w.checkPoint(w.targetAt(late))
	if moments := w.model.moments; len(moments) > 0 {
		w.checkPoint(w.targetAt(moments[len(moments)/2]))
	}
	if revision, err := w.archived(); err == nil || errors.As(err, new(mismatch)) {
		w.judge(w.newest(), revision, err)
	} else if err = eventually(notice, func() error { _, err := w.archived(); return err }); err != nil {
		w.report(2, "list shows a point that does not restore", "%v", err)
	}
}
