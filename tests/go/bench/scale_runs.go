package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// scalePatience bounds one start, delete or join.
const scalePatience = 30 * time.Minute

// scaleRun is one server with one data set.
type scaleRun struct {
	*scaleSettings
	sub  subject
	srv  *harness.Server
	keys int
	// startTook is the time of the last restart.
	startTook time.Duration
	// note records a figure of this server and size.
	note func(row string, value float64)
}

// measure runs all sizes on one subject.
func (r *scaleResults) measure(sub subject) error {
	s := r.settings
	var errs []error
	run := func(table string, keys int, steps ...func(*scaleRun) error) {
		if keys > 0 {
			run := &scaleRun{scaleSettings: s, sub: sub, keys: keys, note: r.noting(table, sub.name, keys)}
			if err := run.on(steps); err != nil {
				errs = append(errs, fmt.Errorf("%s table, %d keys: %w", table, keys, err))
			}
		}
	}
	run(largeTable, s.largeKeys, filled(s.largeValue, 0), (*scaleRun).disk, (*scaleRun).restart, (*scaleRun).gets, (*scaleRun).snapshot)
	if s.joinKeys > 0 {
		errs = append(errs, s.join(sub, r.noting(joinTable, sub.name, s.joinKeys)))
	}
	for _, keys := range s.sizes {
		run(smallTable, keys, filled(s.value, 0), (*scaleRun).disk, (*scaleRun).restart, (*scaleRun).gets, (*scaleRun).memory, (*scaleRun).deleteAll)
	}
	run(leaseTable, s.leaseKeys, (*scaleRun).grant, filled(s.value, scaleLease), (*scaleRun).memory, (*scaleRun).revoke, (*scaleRun).compactAll)
	run(expiryTable, s.expiringLeases, (*scaleRun).expire)
	return errors.Join(errs...)
}

// scaleLease is the ID of the lease that is revoked.
const scaleLease = 1

func (r *scaleRun) on(steps []func(*scaleRun) error) (err error) {
	if _, r.srv, err = startTime(r.sub, ""); err != nil {
		return err
	}
	defer r.srv.Close()
	for _, step := range steps {
		if err := step(r); err != nil {
			return err
		}
	}
	return nil
}

func (r *scaleRun) grant() error {
	return r.call(func(ctx context.Context, _ pb.KVClient, leases pb.LeaseClient) error {
		_, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: scaleLease, TTL: 24 * 3600})
		return err
	})
}

// filled is the step that puts all keys.
func filled(size int, lease int64) func(*scaleRun) error {
	return func(r *scaleRun) error { return r.fill(r.keys, size, lease, "fill") }
}

func (r *scaleRun) call(do func(context.Context, pb.KVClient, pb.LeaseClient) error) error {
	conn, err := harness.Dial(r.srv.Addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), scalePatience)
	defer cancel()
	return do(ctx, pb.NewKVClient(conn), pb.NewLeaseClient(conn))
}

// fill puts keys [0, n), and records the most disk space that the server used meanwhile.
func (r *scaleRun) fill(n, size int, lease int64, row string) error {
	var stop atomic.Bool
	var peak int64
	sampled := async(func() error {
		for ; !stop.Load(); time.Sleep(time.Second) {
			// A walk fails if the server removes a file meanwhile. The next sample counts then.
			bytes, _ := harness.DiskUse(r.srv.DataDir())
			peak = max(peak, bytes)
		}
		return nil
	})
	began := time.Now()
	err := fillHalfRandom(r.srv.Addr, n, size, lease)
	took := time.Since(began)
	stop.Store(true)
	if err = errors.Join(err, <-sampled); err == nil {
		r.note(row+": keys a second", float64(n)/took.Seconds())
		r.note(row+": peak disk, GB", float64(peak)/1e9)
	}
	return err
}

// churn overwrites the first keys four times, and compacts after each time.
func (r *scaleRun) churn() error {
	for round := range 4 {
		if err := r.fill(min(r.churnKeys/4, r.keys), r.largeValue, 0, fmt.Sprint("overwrite ", round+1)); err != nil {
			return err
		}
		if err := r.call(compactNewest); err != nil {
			return err
		}
	}
	return nil
}

// compactNewest returns when the records are removed.
func compactNewest(ctx context.Context, kv pb.KVClient, _ pb.LeaseClient) error {
	res, err := kv.Range(ctx, &pb.RangeRequest{Key: key(0)})
	if err == nil {
		_, err = kv.Compact(ctx, &pb.CompactionRequest{Revision: res.Header.Revision, Physical: true})
	}
	return err
}

func (r *scaleRun) disk() error {
	// A walk fails if the server removes a file meanwhile.
	return harness.Until(harness.Patience, func() error {
		bytes, err := harness.DiskUse(r.srv.DataDir())
		if err == nil {
			r.note(rowDisk, float64(bytes)/1e9)
		}
		return err
	})
}

func (r *scaleRun) memory() error {
	bytes, _, err := harness.RSS(r.srv.Pid())
	if err == nil {
		r.note(rowMemory, float64(bytes)/1e9)
	}
	return err
}

func (r *scaleRun) restart() error {
	r.srv.Kill()
	began := time.Now()
	if err := r.srv.Relaunch(); err != nil {
		return err
	}
	if err := r.srv.WaitReady(scalePatience); err != nil {
		return fmt.Errorf("after a kill: %w\n%s", err, r.srv.LogTail(20))
	}
	r.startTook = time.Since(began)
	r.note("kill -9 to serving, s", r.startTook.Seconds())
	cpu, err := harness.CPU(r.srv.Pid())
	if err == nil {
		r.note(rowStart, cpu.Seconds())
	}
	return err
}

func (r *scaleRun) gets() error {
	l := load{addr: r.srv.Addr, clients: 64, duration: r.duration, make: func(int) operation { return newGet(r.keys, false) }}
	m, err := (&recorder{srv: r.srv}).observe("random get", l.run)
	if err == nil {
		r.note("random get, 64 clients: a second", m.Value)
		r.note("random get, 64 clients: a second, counting the start", m.Value*r.duration.Seconds()/(r.startTook+r.duration).Seconds())
		r.note("random get, 64 clients: p99, ms", m.P99)
		r.note(rowGet, m.CPU)
	}
	return err
}

func (r *scaleRun) snapshot() error {
	file := filepath.Join(r.srv.Dir, "snapshot.db")
	took, err := save(r.srv, file)
	if err != nil {
		return err
	}
	r.note("snapshot save, s", took.Seconds())
	r.srv.Kill()
	if err := os.RemoveAll(r.srv.DataDir()); err != nil {
		return err
	}
	tool, args := harness.EtcdutlBin(), []string{"snapshot", "restore", file, "--data-dir", r.srv.DataDir()}
	if engine, isRusd := strings.CutPrefix(r.sub.name, "rusd "); isRusd {
		tool, args = harness.RusdutlBin(), append(args, "--bump-revision=0", "--storage-engine", engine)
	}
	syscall.Sync()
	if took, _, err = runTool(tool, args...); err == nil {
		r.note("snapshot restore, s", took.Seconds())
	}
	return err
}

func (s *scaleSettings) join(sub subject, note func(string, float64)) error {
	kind := harness.Options{Bin: sub.bin, Flags: sub.flags}
	members, err := harness.StartCluster([]harness.Options{kind})
	if err != nil {
		return err
	}
	defer members.Close()
	r := &scaleRun{scaleSettings: s, sub: sub, srv: members.Members[0].Server, keys: s.joinKeys, note: note}
	if err := r.fill(r.keys, s.largeValue, 0, "fill"); err != nil {
		return err
	}
	if s.churnKeys > 0 {
		for _, step := range []func() error{r.churn, r.disk, r.restart, r.gets, r.memory} {
			if err := step(); err != nil {
				return err
			}
		}
	}
	var disk int64
	took, err := (&cluster{Cluster: members, kind: kind}).joinThen(func(m *harness.Member) error {
		return harness.Until(harness.Patience, func() (err error) {
			disk, err = harness.DiskUse(m.DataDir())
			return err
		})
	})
	if took > 0 {
		note("a new member serves, s", took.Seconds())
		note("disk of the new member, GB", float64(disk)/1e9)
	}
	return err
}

func benchKeys() (start, end []byte) { return []byte(keyPrefix), []byte(keyPrefix + "\xff") }

func (r *scaleRun) deleteAll() error {
	return r.bulk("delete all keys", func(ctx context.Context, kv pb.KVClient, _ pb.LeaseClient) error {
		start, end := benchKeys()
		_, err := kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: start, RangeEnd: end})
		return err
	})
}

func (r *scaleRun) revoke() error {
	return r.bulk("revoke", func(ctx context.Context, _ pb.KVClient, leases pb.LeaseClient) error {
		_, err := leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: scaleLease})
		return err
	})
}

func (r *scaleRun) compactAll() error { return r.bulk("compact", compactNewest) }

// bulk observes a request that leaves no key.
func (r *scaleRun) bulk(name string, request func(context.Context, pb.KVClient, pb.LeaseClient) error) error {
	return r.beside(name, func() (failed int, err error) {
		began := time.Now()
		// A request that times out is applied all the same. That is a result, not a failure of the benchmark.
		if refused := r.call(request); refused != nil {
			fmt.Printf("  %s: %v\n", name, refused)
			failed++
		}
		if err = harness.Until(scalePatience, func() error { return r.call(noKeysLeft) }); err == nil {
			r.note(name+": time, s", time.Since(began).Seconds())
		}
		return failed, err
	})
}

// beside observes work, and the time after it, while another client puts 200 keys a second.
func (r *scaleRun) beside(name string, work func() (failed int, err error)) error {
	// The peak is counted anew from here.
	if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", r.srv.Pid()), []byte("5"), 0); err != nil {
		return err
	}
	put := &repeated{pathPut, newTemplate(&pb.PutRequest{Key: []byte("other")}).body}
	others := openLoop{addr: r.srv.Addr, conns: 1, rate: 200, duration: scalePatience, next: repeat(put)}
	var stop atomic.Bool
	var puts *result
	ended := async(func() (err error) {
		puts, err = others.run(&stop)
		return err
	})
	failed, err := work()
	time.Sleep(r.duration)
	stop.Store(true)
	_, peak, errPeak := harness.RSS(r.srv.Pid())
	if err := errors.Join(err, <-ended, errPeak); err != nil {
		return err
	}
	r.note(name+peakSuffix, float64(peak)/1e9)
	r.note(name+": p99 of other puts, ms", ms(puts.hist.quantile(0.99)))
	r.note(name+": slowest other put, ms", ms(puts.hist.max))
	r.note(name+": failed requests", float64(failed)+float64(puts.errors))
	return nil
}

func keysLeft(ctx context.Context, kv pb.KVClient) (int64, error) {
	start, end := benchKeys()
	res, err := kv.Range(ctx, &pb.RangeRequest{Key: start, RangeEnd: end, CountOnly: true})
	return res.GetCount(), err
}

func noKeysLeft(ctx context.Context, kv pb.KVClient, _ pb.LeaseClient) error {
	left, err := keysLeft(ctx, kv)
	if err == nil && left > 0 {
		err = fmt.Errorf("%d keys are left", left)
	}
	return err
}
