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

// rule is one check. It calls report or abort with the number of the rule that it finds broken:
//
//  1. No acknowledged write is lost while a quorum's disks are intact, and histories are linearizable.
//  2. Success is true: a command that exits 0 has done all that it said.
//  3. Health is true: without a finding of doctor, writes succeed and the backup restores to the reported age.
//     A healthy cluster has no blocker.
//  4. A refusal and a read-only command change no data.
//  5. Memory stays under the limit, except with sled, and disk use within its bound.
//  6. When the faults end, the cluster recovers by itself, or its message names a remedy that works.
//
// Besides this table, each command checks rule 2, run and start check rule 4, and the step "heal" checks rule 6.
type rule struct{ afterStep, atEnd func(*world) }

var rules = []rule{
	{afterStep: func(w *world) { w.follow() }, atEnd: (*world).checkHistory},
	{afterStep: (*world).checkVoters},
	{atEnd: (*world).auditBackup},
	{afterStep: (*world).checkExits, atEnd: (*world).checkExits},
	{afterStep: (*world).checkMemory, atEnd: (*world).checkMemory},
	{afterStep: (*world).checkDiskUse},
	{afterStep: (*world).checkAlarms},
	{afterStep: (*world).checkHealth},
	{afterStep: (*world).checkEncryption},
	{atEnd: (*world).checkRefusals},
}

func (w *world) checkHistory() {
	w.stopTraffic()
	if err := w.model.check(); err != nil {
		w.report(1, "the history is not linearizable", "%.1500v", err)
	}
}

func (w *world) checkRefusals() {
	for _, e := range w.model.events {
		if w.model.refused[string(e.Kv.Value)] {
			w.report(4, "a refused put takes effect", "%v", e.Kv)
		}
	}
}

// checkExits finds members that have ended without a fault.
func (w *world) checkExits() {
	for _, m := range w.members {
		switch {
		case !m.isWanted || m.Running() || m.mayExit || m.isEtcd:
		case strings.Contains(m.lastWords(), "o space left"):
			w.report(5, "a member fills its own disk", "%s, with %d bytes of keys and history: %s", m.Name, w.model.retained(), m.lastWords())
		default:
			w.report(6, "a member exits without a fault", "%s: %s", m.Name, m.lastWords())
		}
	}
}

func (w *world) checkMemory() {
	for _, m := range w.members {
		peak, limit := m.peak.Swap(0), int64(w.config.bytes("memory-mib"))
		if isLarge(w.config) && peak > limit*3/4 {
			w.logf("%s has had %d MiB", m.Name, peak>>20)
		}
		if isKilled := m.cgroup != "" && h.HasKilled(m.cgroup); (peak > limit || isKilled) && !w.isOverLimit {
			w.isOverLimit = true
			w.report(5, "memory passes the limit in "+w.doing, "%s has %d MiB of %d; killed by its cgroup: %t", m.Name, peak>>20, limit>>20, isKilled)
		}
	}
}

// checkDiskUse applies the bounds of docs/dev/storage.md: the engine, its copy, a checkpoint and the next, and the log.
func (w *world) checkDiskUse() {
	if !w.isCalm() || w.config.has("etcd") {
		return
	}
	bound := int64(4*w.model.mostRetained + (256+2*32)<<20)
	for _, m := range w.members {
		if used, _ := h.DiskUse(m.dataDir); used > bound {
			w.report(5, "disk use passes its bound", "%s uses %d bytes for %d of keys and history", m.Name, used, w.model.mostRetained)
		}
	}
}

// checkAlarms finds alarms that neither the data nor a fault explains.
func (w *world) checkAlarms() {
	if !w.hasQuorum() {
		return
	}
	raised, _ := pb.NewMaintenanceClient(w.serving()[0].Conn).Alarm(w.within(2*time.Second), &pb.AlarmRequest{})
	bound := largeDisk
	if w.config.has("disk-mib") {
		bound = w.config.bytes("disk-mib") / 2
	}
	if w.config.has("quota-mib") {
		bound = min(bound, w.config.bytes("quota-mib"))
	}
	for _, alarm := range raised.GetAlarms() {
		if alarm.Alarm == pb.AlarmType_CORRUPT && !slices.ContainsFunc(w.members, func(m *member) bool { return m.mayExit }) {
			w.report(1, "members diverge", "%v", alarm)
		}
		// etcd counts pages, and sled frees space only when it is defragmented.
		hasSled := w.config["engine"] == "sled" || slices.ContainsFunc(w.members, func(m *member) bool { return m.hasEngine("sled") })
		isExplained := w.squeezed || w.config.has("etcd") || hasSled && w.config.has("disk-mib")
		if alarm.Alarm == pb.AlarmType_NOSPACE && !isExplained && w.follow() == nil && w.model.mostRetained < bound/2 {
			w.report(5, "NOSPACE although the data fits", "keys and history had at most %d bytes, with room for %d", w.model.mostRetained, bound)
		}
	}
}

// checkHealth holds doctor to its word. It may be wrong for a while, since it learns of a fault only afterwards.
func (w *world) checkHealth() {
	first := w.doctor()
	persists := func(kind string, refute func(diagnosis) error) bool {
		if w.found.has(3, kind) || refute(first) == nil {
			return false
		}
		err := eventually(notice, func() error { return refute(w.doctor()) })
		if err != nil {
			w.report(3, kind, "%v", err)
		}
		return err != nil
	}
	persists("writes fail without a finding", func(d diagnosis) error {
		if d.about(concernsWrites) != "" {
			return nil
		}
		return w.probe()
	})
	persists("a healthy cluster has a blocker", func(d diagnosis) error {
		// A member that is short of memory rejects writes, apart from a few small ones.
		if !d.Blocked || !w.isCalm() || w.probeWith(20_000) != nil {
			return nil
		}
		return fmt.Errorf("every member takes writes; doctor: %s", d.about(isBlocker))
	})
	if w.hasBackup() && !w.archive.isBroken {
		w.archive.isBroken = persists("the backup does not restore to its reported age", w.refuteBackupAge)
	}
}

func (w *world) refuteBackupAge(d diagnosis) error {
	if d.BackupAge == nil || d.about(concernsBackup) != "" {
		return nil
	}
	least := w.model.acknowledged(d.asked.Add(-slack - time.Duration(*d.BackupAge*float64(time.Second))))
	revision, err := w.restorable()
	if err == nil && revision < least {
		err = fmt.Errorf("the newest point has revision %d, and %d was acknowledged before that", revision, least)
	}
	if err != nil {
		return fmt.Errorf("doctor has no finding, and reports an age of %.1f s: %w", *d.BackupAge, err)
	}
	return nil
}

// checkEncryption looks for objects in plain text. No step ends the encryption.
func (w *world) checkEncryption() {
	if !w.config.has("encryption") {
		return
	}
	for _, name := range filesIn(w.archive.dir) {
		if kind := filepath.Ext(name); kind != ".seg" && kind != ".zst" || w.archive.spoilt[name] {
			continue
		}
		if content, err := os.ReadFile(filepath.Join(w.archive.dir, name)); err == nil && !bytes.Contains(content, []byte("age-encryption.org")) {
			w.report(3, "an encrypted backup continues in plain text", "%s; doctor: %q", name, w.doctor().about(concernsBackup))
			return
		}
	}
}
