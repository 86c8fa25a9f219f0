package sweep

import (
	"context"
	"errors"
	"fmt"
	"os"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// From 32 MiB on, a member stores its key index and writes incremental checkpoints. This makes two full parts of a
// checkpoint, and a small one.
const ballastMiB = 35

func ballastKey(n int) []byte { return fmt.Appendf(nil, "b%02d", n) }

// large writes records of 1 MiB of zeros, which take little disk space. In the first longKeys of them, the zeros are
// in the key, and so in the index. Acknowledged writes lie between them, in every part and journal.
func (l *lab) large(longKeys int) {
	m := l.subject()
	l.require(l.start(), "it does not start")
	for n := range ballastMiB {
		put := &pb.PutRequest{Key: ballastKey(n), Value: make([]byte, 1<<20)}
		if n < longKeys {
			put = &pb.PutRequest{Key: append(put.Value, put.Key...)}
		}
		l.require(l.await(m, func(ctx context.Context) error {
			_, err := pb.NewKVClient(m.conn).Put(ctx, put)
			return err
		}) && l.write(m, 1, 0), "no writes")
	}
	l.stop(m)
	checkpointed(l)
}

func isLarge(l *lab) { l.large(0) }

func largeAndDamaged(l *lab) {
	isLarge(l)
	l.overwrite(engineFile)
}

// In largeAndKilled, the index has writes that the engine has not persisted.
func largeAndKilled(l *lab) {
	isLarge(l)
	l.require(l.start("--engine-persist-interval=1h") && l.write(l.subject(), 3, 0), "no writes")
}

const indexDir = "member/snap/db/engine-*/index"

// withoutIndex has keys for four full journals, which makes a merge due.
func withoutIndex(l *lab) {
	l.large(17)
	for _, dir := range l.glob(indexDir) {
		h.Check(l, os.RemoveAll(dir))
	}
}

func extendsIndex(l *lab) bool {
	defer l.stop(l.subject())
	return l.start() && l.write(l.subject(), 3, 0)
}

func mergesIndex(l *lab) bool {
	m := l.subject()
	defer l.stop(m)
	return l.start() && l.await(m, func(context.Context) error {
		// It takes a write to begin a merge, and another to discard the index after a failed one.
		if len(l.glob(indexDir+"/journal-00000[1-4]")) > 0 && l.write(m, 1, 0) {
			return errors.New("the journals are neither merged nor discarded")
		}
		return nil
	})
}

// regainsIndex allows one start to read all records.
func regainsIndex(l *lab, _ bool) {
	m := l.subject()
	l.require(l.start() && l.write(m, 1, 0), "it does not start again")
	m.Kill()
	h.Check(l, os.Truncate(m.LogPath(), 0))
	l.require(l.start() && l.awaitLog("loaded the key index"), "it starts only once more")
}

// compacted has removed a little of the checkpoint's first part, and most of its last. The next checkpoint finds that
// out and appends the removals. The one after it replaces the last part.
func compacted(l *lab) {
	isLarge(l)
	l.require(l.start(), "it does not start")
	kv := pb.NewKVClient(l.subject().conn)
	var revision int64
	for _, n := range []int{0, ballastMiB - 2, ballastMiB - 1} {
		revision = h.Need(kv.DeleteRange(l.Context(), &pb.DeleteRangeRequest{Key: ballastKey(n)}))(l).Header.Revision
	}
	h.Need(kv.Compact(l.Context(), &pb.CompactionRequest{Revision: revision, Physical: true}))(l)
	l.stop(l.subject())
}

func checkpointsTwice(l *lab) bool {
	m := l.subject()
	defer l.stop(m)
	return l.start("--checkpoint-interval=100ms") && l.awaitCheckpoint(m) && l.write(m, 1, 0) && l.awaitCheckpoint(m)
}
