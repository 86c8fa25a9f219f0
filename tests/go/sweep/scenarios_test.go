package sweep

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

type scenario struct {
	name string
	// prepare makes the directories that each trial begins with.
	prepare func(*lab)
	// run has the fault, and reports whether the program has succeeded.
	run func(*lab) bool
	// check runs afterwards, without a fault.
	check func(l *lab, succeeded bool)
	// shows is in the output of a run without a fault, if that does what the name says.
	shows string
	// isDamaged says that prepare leaves damage.
	isDamaged bool
	// always matches "ENGINE FAULT" for the trials that belong to every sample, because they once found a bug.
	always string
	// isResumed says that all calls are chosen, because a conversion repeats the same call in different states.
	isResumed bool
	// files matches the paths whose calls are chosen, if other scenarios cover the rest.
	files string
	// reaches has patterns of "CALL PATH". A run without a fault must make each of those calls.
	reaches []string
	// except lists the engines that the scenario does not apply to.
	except []string
	// labsPerCore is for the long forms. The default is 2.
	labsPerCore int
}

const adopt, force = "--adopt-etcd-data", "--force-new-cluster"

// raise lets a start find out that its files are a copy.
const raise = "--assume-no-copy=false"

const (
	// The backup's temporary files have no names.
	backupFiles  = `^archive|BACKUP_LINEAGE|RESTORED_FROM|rusd-|\(deleted\)`
	dataFiles    = `/data\.(store|redb)`
	segmentFiles = `spare-segment|\.raftlog`
)

var scenarios = []scenario{
	{name: "bootstrap", prepare: func(*lab) {}, run: starts(), check: recovers(),
		always: `store kill write .*raftlog #1$`},
	{name: "start", prepare: torn, run: starts(), check: recovers(), shows: "truncating a torn write",
		always: `store EIO (pread .*2.raftlog #(2|9)|stat .*2.raftlog #2)$`},
	// Its trials wait for timers, so it begins early and runs beside the others.
	{name: "set-aside", prepare: beyondRepair, run: rejoins, check: keptItsData, isDamaged: true, labsPerCore: 3},
	{name: "checkpoint", prepare: checkpointed, run: checkpoints, check: canRepair, shows: "finished a checkpoint"},
	{name: "purge", prepare: onSmallDisk, run: purges, check: recovers()},
	{name: "short-disk", prepare: onShortDisk, run: givesWay, check: recovers(), shows: "giving up the checkpoint"},
	{name: "repair", prepare: damaged, run: starts(), check: recovers(), shows: "restored the checkpoint", isDamaged: true},
	{name: "snapshot", prepare: newLearner, run: catchesUp, check: repeats(catchesUp), shows: "receiving a snapshot"},
	{name: "defragment", prepare: killed, run: defragments, check: recovers(), shows: "finished defragmentation"},
	{name: "force", prepare: survivor, run: starts(force), check: recovers(force), shows: "forcing restart member",
		always: `sled EIO pread .*1-sled/db #4$`},
	{name: "copy", prepare: killed, run: starts(raise), check: recovers(raise), shows: "raised the revision", except: engines[1:]},
	{name: "adopt", prepare: ofEtcd, run: starts(adopt), check: recovers(adopt), shows: "adopted etcd's data"},
	{name: "resume-adoption", prepare: interrupted(ofEtcd, starts(adopt)), run: starts(adopt), check: recovers(adopt),
		shows: "finishing the interrupted adoption", isResumed: true},
	{name: "revert", prepare: killed, run: reverts, check: etcdServes},
	{name: "resume-revert", prepare: interrupted(killed, reverts), run: reverts, check: etcdServes,
		always: `store EIO open data/member/FORMAT #4$`, isResumed: true},
	{name: "restore", prepare: exported, run: restores, check: isRestored(restores),
		always: `store ((EMFILE create .*member/LOCK|EIO stat .*CURRENT|ENOSPC write .*raftlog) #1|EIO stat .*/wal #7|EIO sync .*raftlog #2)$`},
	{name: "export", prepare: killed, run: exports, check: isExported,
		always: `store EIO stat data/.*2.raftlog`},
	{name: "check", prepare: torn, run: checks, check: isUnchanged,
		always: `store EIO open .*CURRENT.crc #`},
	{name: "migrate", prepare: killed, run: migrates, check: recovers("--storage-engine=auto")},
	{name: "prewrite", prepare: onExt4, run: prewrites, check: recovers(), files: segmentFiles, except: engines[1:],
		reaches: []string{`create .*spare`, `write .*spare`, `sync .*spare`, `rename .*spare`}},
	{name: "repair-prewritten", prepare: tornInZeros, run: starts(), check: recovers(), shows: "truncating a torn write",
		files: segmentFiles, except: engines[1:]},
	{name: "backup", prepare: checkpointed, run: backsUpNow, check: backupContinues, files: backupFiles, except: engines[1:],
		reaches: []string{`link .*timeline.json`, `write .*/base/`, `read .*/base/`, `rename .*BACKUP_LINEAGE`}},
	{name: "continue-backup", prepare: backedUp, run: uploads, check: backupContinues, files: backupFiles, except: engines[1:],
		reaches: []string{`read .*BACKUP_LINEAGE`, `read .*timeline.json`, `write .*/intent/`, `write .*/log/`}},
	{name: "restore-backup", prepare: onlyBackedUp, run: restoresBackup, check: isRestored(restoresBackup),
		files: backupFiles, except: engines[1:], reaches: []string{`read .*/base/`, `read .*/log/`, `rename .*RESTORED_FROM`},
		always: `store EIO pread .*#\* \(deleted\) #[13]$`},
	{name: "restore-if-empty", prepare: onlyBackedUp, run: restoresItself, check: restoresAgain, shows: "restored from the archive",
		files: `^data(/member(/wal|/snap|/snap/db|/RESTORING.*)?)?$`, except: engines[1:], always: `store EIO open data/member/(wal|snap/db) #1$`},
	{name: "build-index", prepare: withoutIndex, run: mergesIndex, check: regainsIndex, files: `/index`, except: engines[1:],
		reaches: []string{`mkdir .*/index`, `write .*/journal-`, `rename .*/base.tmp`, `remove .*/journal-`}},
	{name: "load-index", prepare: largeAndKilled, run: extendsIndex, check: regainsIndex, shows: "loaded the key index",
		files: `/index|` + dataFiles, except: []string{"sled"},
		reaches: []string{`read .*/index/base`, `read .*/journal-`, `write .*/journal-`, `sync .*/journal-`}},
	{name: "increment", prepare: compacted, run: checkpointsTwice, check: canRepair, shows: "comparing the checkpoint",
		files: `(?i)checkpoint|` + dataFiles, except: engines[1:],
		reaches: []string{`create .*/part-`, `write .*/part-`, `read .*/part-`, `remove .*/part-`, `write .*\.list`},
		always:  `store EIO open .*\.list #`},
	{name: "repair-increment", prepare: largeAndDamaged, run: starts(), check: recovers(), shows: "restored the checkpoint",
		isDamaged: true, files: `checkpoint-|/index`, except: engines[1:],
		reaches: []string{`read .*\.list`, `read .*/part-`, `write .*/journal-`}},
}

func starts(flags ...string) func(*lab) bool {
	return func(l *lab) bool { return l.start(flags...) }
}

// recovers starts twice, because a wrong repair may show only at the start after it.
func recovers(flags ...string) func(*lab, bool) {
	return func(l *lab, _ bool) {
		l.require(l.start(flags...) && l.write(l.subject(), 1, 0), "it does not start again")
		l.subject().Kill()
		l.require(l.start(flags...), "it starts only once more")
	}
}

func repeats(run func(*lab) bool) func(*lab, bool) {
	return func(l *lab, _ bool) { l.require(run(l), "the second attempt fails") }
}

func checkpoints(l *lab) bool { return l.checkpoint(l.subject()) }

// checkpoint stops the member after a checkpoint, which truncates its log.
func (l *lab) checkpoint(m *member) bool {
	l.launch(m, "--checkpoint-interval=100ms")
	defer l.stop(m)
	return l.serves(m) && l.write(m, 3, 0) && l.awaitCheckpoint(m) && l.write(m, 3, 0)
}

// awaitCheckpoint waits for one that covers the whole log.
func (l *lab) awaitCheckpoint(m *member) bool {
	return l.await(m, func(ctx context.Context) error {
		status, err := pb.NewMaintenanceClient(m.conn).Status(ctx, &pb.StatusRequest{})
		named, _ := os.ReadFile(filepath.Join(m.DataDir(), "member/snap/db/CHECKPOINT"))
		if err == nil && !strings.Contains(string(named), fmt.Sprintf(" index %d ", status.RaftIndex)) {
			return fmt.Errorf("the checkpoint is %q at index %d", named, status.RaftIndex)
		}
		return err
	})
}

func checkpointed(l *lab) { l.require(checkpoints(l), "no checkpoint") }

// killed has a checkpoint, and two segments with writes that are only in the log.
func killed(l *lab) {
	checkpointed(l)
	m := l.subject()
	l.require(l.start("--engine-persist-interval=1h") && l.write(m, 1, 1<<20) && l.write(m, 3, 20_000), "no writes")
	m.Kill()
}

func torn(l *lab) {
	killed(l)
	l.tear()
}

func (l *lab) tear() {
	path := slices.Max(l.glob("member/wal/*.raftlog"))
	content := h.Need(os.ReadFile(path))(l)
	// A later sector of a record has reached the disk, and its first one has not.
	copy(content[len(bytes.TrimRight(content, "\x00"))+1024:], "torn")
	h.Check(l, os.WriteFile(path, content, 0o600))
}

// onExt4 hides the tmpfs, on which no segment is prewritten.
func onExt4(l *lab) {
	namespace.MountExt4(l.T, l.volume.Dir, 1<<30)
	h.Check(l, os.Mkdir(l.subject().Dir, 0o700))
	h.Check(l, os.Symlink(filepath.Join(l.root, "m0.log"), l.subject().LogPath()))
	checkpointed(l)
}

// prewrites must reach a prewritten segment also after a fault of the spare.
func prewrites(l *lab) bool {
	m := l.subject()
	defer l.stop(m)
	// A member that cannot identify its file system writes no spare.
	return l.start() && (l.fault.name == "statfs" || l.await(m, func(context.Context) error {
		if strings.Contains(m.Metrics(), "\nrusd_raft_log_prewritten 1\n") {
			return nil
		}
		l.write(m, 1, 100_000)
		return errors.New("no segment is prewritten")
	})) && l.write(m, 3, 0)
}

func tornInZeros(l *lab) {
	onExt4(l)
	l.require(prewrites(l), "no prewritten segment")
	l.tear()
}

func (l *lab) overwrite(pattern string) {
	paths := l.glob(pattern)
	l.require(len(paths) > 0, "no file matches %s", pattern)
	for _, path := range paths {
		h.Check(l, os.WriteFile(path, bytes.Repeat([]byte("garbage "), 2048), 0o600))
	}
}

// The main file of each engine.
const engineFile = "member/snap/db/engine-*/d[ab]*"

func damaged(l *lab) {
	checkpointed(l)
	l.overwrite(engineFile)
}

func canRepair(l *lab, _ bool) {
	l.overwrite(engineFile)
	l.require(l.start(), "the checkpoint and the log do not repair the storage")
}

func defragments(l *lab) bool {
	m := l.subject()
	defer l.stop(m)
	return l.start() && l.await(m, func(ctx context.Context) error {
		_, err := pb.NewMaintenanceClient(m.conn).Defragment(ctx, &pb.DefragmentRequest{})
		return err
	}) && l.write(m, 2, 0)
}

// On a disk of this size, a log of three segments is purged, and less than 16 MiB is short of space.
const smallDiskBytes = 64 << 20

func onSmallDisk(l *lab) {
	l.volume.Resize(smallDiskBytes)
	checkpointed(l)
}

func purges(l *lab) bool {
	m, oldest := l.subject(), l.glob("member/wal/*.raftlog")[0]
	defer l.stop(m)
	if !l.start("--checkpoint-interval=100ms") || !l.write(m, 3, 1<<20) {
		return false
	}
	// A member that cannot measure its disk keeps a longer log.
	return l.fault.name == "statfs" || l.await(m, func(context.Context) error {
		if _, err := os.Stat(oldest); err == nil && l.write(m, 1, 0) {
			return errors.New("the oldest segment is not purged")
		}
		return nil
	})
}

func onShortDisk(l *lab) {
	onSmallDisk(l)
	h.Check(l, os.WriteFile(filepath.Join(l.volume.Dir, "other"), make([]byte, smallDiskBytes-15<<20-l.volume.Used()), 0o600))
}

func givesWay(l *lab) bool {
	defer l.stop(l.subject())
	return l.start() && l.awaitLog("giving up the checkpoint", "its checkpoint stays")
}

// listMembers gives all members one --initial-cluster.
func (l *lab) listMembers(flags ...string) {
	var list []string
	for i, m := range l.members {
		list = append(list, fmt.Sprintf("m%d=%s", i, m.PeerURL))
	}
	for _, m := range l.members {
		m.flags = slices.Concat(m.flags, flags, []string{"--initial-cluster=" + strings.Join(list, ",")})
	}
}

func (l *lab) launchPeers() {
	for _, m := range l.members[1:] {
		if !m.Alive() {
			l.launch(m)
		}
	}
}

var truncatedLog = regexp.MustCompile(`\nrusd_raft_log_begins_after_index [1-9]`)

// newLearner is added to a leader whose log is truncated.
func newLearner(l *lab) {
	leader := l.addMember()
	l.require(l.checkpoint(leader), "no checkpoint")
	l.launch(leader)
	l.require(l.serves(leader) && l.write(leader, 3, 0), "no leader")
	// The leader keeps its log for a learner, so the truncation must come first.
	l.require(l.await(leader, func(context.Context) error {
		if !truncatedLog.MatchString(leader.Metrics()) {
			return errors.New("the leader has not truncated its log")
		}
		return nil
	}) && l.write(leader, 1, 0), "the leader has exited")
	add := &pb.MemberAddRequest{PeerURLs: []string{l.subject().PeerURL}, IsLearner: true}
	h.Need(pb.NewClusterClient(leader.conn).MemberAdd(l.Context(), add))(l)
	l.listMembers("--initial-cluster-state=existing")
}

func catchesUp(l *lab) bool {
	l.launchPeers()
	l.require(l.serves(l.members[1]) && l.write(l.members[1], 1, 0), "the leader has exited")
	l.launch(l.subject())
	// A learner answers only serializable reads.
	return l.await(l.subject(), func(ctx context.Context) error {
		missing, err := l.missing(ctx, l.subject(), true)
		if missing > 0 {
			return errors.Join(err, fmt.Errorf("%d writes are missing", missing))
		}
		return nil
	})
}

func (l *lab) bootstrap(size int, flags ...string) {
	for len(l.members) < size {
		l.addMember()
	}
	l.listMembers(flags...)
	for _, m := range l.members {
		l.launch(m)
	}
	for _, m := range l.members {
		l.require(l.serves(m), "no cluster")
	}
	l.require(l.write(l.subject(), 5, 0), "no writes")
}

func survivor(l *lab) { l.bootstrap(2) }

func beyondRepair(l *lab) {
	// A learner is dropped if its start takes 12 timeouts. Other trials and suites share the machine.
	l.bootstrap(3, "--auto-membership", "--auto-membership-timeout=3s",
		"--heartbeat-interval=50", "--election-timeout=250")
	l.end()
	l.overwrite("member/wal/*.raftlog")
	// Each trial runs on a copy of the seed. Peers that noticed it would wait for the damaged member.
	for _, peer := range l.members[1:] {
		for _, witness := range []string{"member/wal/SYNCED", "member/snap/db/SYNCED"} {
			h.Check(l, os.RemoveAll(filepath.Join(peer.DataDir(), witness)))
		}
	}
}

func rejoins(l *lab) bool {
	l.launchPeers()
	return l.start()
}

func keptItsData(l *lab, _ bool) {
	l.require(rejoins(l), "the second attempt fails")
	kept := slices.Collect(maps.Values(l.checksums(filepath.Join(l.subject().DataDir(), "membership/replaced"))))
	for path, checksum := range l.checksums(l.saved()) {
		isEngine := h.Must(filepath.Match(engineFile, path))
		l.require(!isEngine && filepath.Ext(path) != ".raftlog" || slices.Contains(kept, checksum), "%s was not kept", path)
	}
}

func (l *lab) startEtcd() bool {
	l.launchProgram(l.subject(), h.EtcdBin(), nil)
	return l.serves(l.subject())
}

func ofEtcd(l *lab) {
	l.require(l.startEtcd() && l.write(l.subject(), 5, 0), "etcd does not start")
	h.Check(l, l.subject().AwaitClusterVersion())
	l.stop(l.subject())
}

// interrupted kills a conversion after its commit point.
func interrupted(prepare func(*lab), run func(*lab) bool) func(*lab) {
	return func(l *lab) {
		prepare(l)
		in := l.withFault(fault{call{"rename", "data/member/snap/db", writes, 1}, kill}, func() { run(l) })
		l.require(in.injected, "the conversion was not interrupted")
	}
}

func reverts(l *lab) bool { return l.rusdutl("revert", "--data-dir", l.subject().DataDir()) }

func etcdServes(l *lab, succeeded bool) {
	l.require(succeeded || reverts(l), "the second attempt fails")
	l.require(l.startEtcd(), "etcd does not start")
}

func (l *lab) snapshotFile() string { return filepath.Join(l.subject().Dir, "snapshot.db") }

func exports(l *lab) bool {
	return l.rusdutl("snapshot", "export", l.subject().DataDir(), l.snapshotFile())
}

func exported(l *lab) {
	checkpointed(l)
	l.require(exports(l), "no export")
	h.Check(l, os.RemoveAll(l.subject().DataDir()))
}

// A file under the final name must be complete, whatever the exit code was.
func isExported(l *lab, succeeded bool) {
	isUnchanged(l, succeeded)
	_, err := os.Stat(l.snapshotFile())
	l.require(succeeded || err == nil || exports(l), "the second attempt fails")
	h.Check(l, os.RemoveAll(l.subject().DataDir()))
	l.require(restores(l) && l.start(), "the snapshot is unusable")
}

func restores(l *lab) bool { return l.restore("snapshot", l.snapshotFile()) }

func (l *lab) restore(command, source string) bool {
	m := l.subject()
	return l.rusdutl(command, "restore", source, "--bump-revision=0", "--data-dir", m.DataDir(), "--storage-engine", l.engine,
		"--name=m0", "--initial-cluster=m0="+m.PeerURL, "--initial-advertise-peer-urls="+m.PeerURL)
}

// What a failed restore leaves is refused or complete, unless it was killed before it could mark the directory.
// It can be repeated.
func isRestored(restores func(*lab) bool) func(*lab, bool) {
	return func(l *lab, succeeded bool) {
		if !succeeded {
			if (l.fault.errno != kill || len(l.glob("member/RESTORING"))+len(l.glob("member/snap")) > 0) && l.start() {
				return
			}
			l.require(restores(l), "the second attempt fails")
		}
		l.require(l.start(), "the restored member does not start")
	}
}

func checks(l *lab) bool { return l.rusdutl("check", "--data-dir", l.subject().DataDir()) }

func isUnchanged(l *lab, _ bool) {
	l.require(maps.Equal(l.checksums(l.saved()), l.checksums(l.subject().DataDir())), "the data directory has changed")
}

func migrates(l *lab) bool {
	to := map[string]string{"store": "redb", "redb": "sled", "sled": "store"}[l.engine]
	return l.rusdutl("migrate", "--data-dir", l.subject().DataDir(), "--storage-engine", to)
}
