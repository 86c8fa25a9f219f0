package disk

import (
	"bytes"
	"crypto/sha3"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const prewrittenDiskBytes = 512 * mib

// prewriter is a member on ext4 whose engine is not flushed, so that its writes are only in the log.
type prewriter struct {
	*testing.T
	*h.Server
	disk    *namespace.Ext4
	options h.Options
	// sizes has the size of each acknowledged value.
	sizes []int
}

func newPrewriter(t *testing.T, segmentBytes int) *prewriter {
	p := &prewriter{T: t, disk: namespace.MountExt4(t, t.TempDir(), prewrittenDiskBytes)}
	p.options = h.Options{Bin: h.SubjectBin(), Dir: t.TempDir(), Flags: []string{
		"--data-dir=" + p.disk.Dir + "/data", "--engine-persist-interval=1h", fmt.Sprint("--raft-log-segment-bytes=", segmentBytes),
	}}
	p.Server = h.Need(h.Start(p.options))(t)
	t.Cleanup(p.Close)
	return p
}

func numbered(n, size int) *pb.PutRequest {
	key := fmt.Appendf(nil, "k%06d", n)
	return &pb.PutRequest{Key: key, Value: sha3.SumSHAKE128(key, size)}
}

func (p *prewriter) put(client pb.KVClient, count, size int) error {
	for range count {
		if _, err := client.Put(p.Context(), numbered(len(p.sizes), size)); err != nil {
			return err
		}
		p.sizes = append(p.sizes, size)
	}
	return nil
}

func (p *prewriter) isPrewritten() bool {
	return h.Need(h.ScrapeSeries(p.ClientURL+"/metrics", "rusd_raft_log_prewritten"))(p) == 1
}

func (p *prewriter) hasSpare() bool {
	_, err := os.Stat(filepath.Join(p.disk.Dir, "data/member/wal/spare-segment"))
	return err == nil
}

func (p *prewriter) writeUntil(holds func() bool) {
	p.Helper()
	client := kv(p.T, p.Server)
	h.Check(p, h.Until(h.Patience, func() error {
		if holds() {
			return nil
		}
		return errors.Join(p.put(client, 1, 100_000), errors.New("the log has not got that far"))
	}))
}

// restart requires all acknowledged writes.
func (p *prewriter) restart(bin string) {
	p.Helper()
	p.options.Bin = bin
	p.Configure(p.options)
	h.Check(p, p.Respawn())
	client := kv(p.T, p.Server)
	for n, size := range p.sizes {
		want := numbered(n, size)
		if found := h.Need(client.Range(p.Context(), &pb.RangeRequest{Key: want.Key}))(p); len(found.Kvs) != 1 || !bytes.Equal(found.Kvs[0].Value, want.Value) {
			p.Fatalf("write %d of %d is lost\n%s", n, len(p.sizes), p.LogTail(20))
		}
	}
}

func TestSyncsOfAPrewrittenSegmentCommitNoJournal(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		// Each put enters a new block. All stay in the first quarter of a segment, where no spare grows.
		const puts = 100
		p := newPrewriter(t, 4*mib)
		commits := func() int {
			before := p.disk.JournalCommits()
			h.Check(t, p.put(kv(t, p.Server), puts, 4096))
			return p.disk.JournalCommits() - before
		}
		preallocated := commits()
		if p.hasSpare() {
			t.Error("a small log has a spare")
		}
		p.writeUntil(p.isPrewritten)
		prewritten := commits()
		h.Check(t, p.Terminate(h.Patience))
		p.restart(h.SubjectBin())
		restarted := commits()
		t.Logf("journal commits in %d puts: %d preallocated, %d prewritten, %d after a restart", puts, preallocated, prewritten, restarted)
		// ext4 also commits every five seconds, and for other files.
		if preallocated < puts*9/10 || max(prewritten, restarted) > puts/3 {
			t.Fail()
		}
	})
}

func TestAPowerLossBesideTheSpareLosesNoWrite(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		p := newPrewriter(t, mib)
		// The losses fall into different parts of a segment, and of the spare's growth.
		for round := range h.Size(3, 12) {
			p.writeUntil(p.isPrewritten)
			client, ended := kv(t, p.Server), make(chan error)
			h.Check(t, p.put(client, 5+11*round%35, 30_000))
			go func() { ended <- p.put(client, 1_000, 30_000) }()
			time.Sleep(time.Duration(round) * 7 * time.Millisecond)
			p.Kill()
			<-ended
			p.disk.LosePower()
			p.restart(h.SubjectBin())
		}
	})
}

func TestP11TheSpareGivesWayBeforeTheDiskIsShort(t *testing.T) {
	namespace.Run(t, 0, func(t *testing.T) {
		p := newPrewriter(t, 4*mib)
		p.writeUntil(p.hasSpare)
		var s syscall.Statfs_t
		h.Check(t, syscall.Statfs(p.disk.Dir, &s))
		other := h.Need(os.Create(filepath.Join(p.disk.Dir, "other")))(t)
		defer other.Close()
		// Three reserves stay free.
		h.Check(t, syscall.Fallocate(int(other.Fd()), 0, 0, int64(s.Bavail-s.Blocks*3/8)*s.Bsize))
		h.Check(t, h.Until(h.Patience, func() error {
			if p.hasSpare() {
				return errors.New("the spare is left")
			}
			return nil
		}))
		h.Check(t, p.put(kv(t, p.Server), 50, 100_000))
		if p.isPrewritten() || p.hasSpare() || !strings.Contains(p.Metrics(), "\nrusd_disk_short 0\n") {
			t.Error("the log is still prewritten, or the disk is short")
		}
	})
}
