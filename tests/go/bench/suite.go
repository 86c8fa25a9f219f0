package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// settings are the knobs of a comparison.
type settings struct {
	rounds   int
	duration time.Duration
	// keys are in the store under the read loads; bigKeys fill it for memory,
	// disk and start time, 0 leaves that out.
	keys, bigKeys int
	valueSize     int
	clients       []int
	watchers      []int
	// shares of the rates of base are offered in open loops.
	shares []float64
	// base is what the first subject reached in its first round.
	base []measure
	dir  string
	only string
	// rows selects among the loads of a cluster, where only selects parts.
	rows string
}

// measure is one figure of one subject in one round.
type measure struct {
	// Name of the row, such as "put, 64 clients".
	Name string
	// Unit of Value.
	Unit string
	// Better is "more" or "less".
	Better string
	Value  float64
	// P50 and P99 are latencies in milliseconds, CPU the server's time in
	// milliseconds per thousand operations, 0 where they have no meaning.
	P50, P99, CPU float64
	// Switches are the server's context switches per operation.
	Switches float64
	// Failed is the number of failed calls, in loads that continue after one.
	Failed int64
	// OpenLoop is said of latencies at a fixed rate, which have a table of
	// their own.
	OpenLoop bool
}

// recorder collects the measures of one subject in one round.
type recorder struct {
	subject  string
	round    int
	srv      *harness.Server
	settings *settings
	measures []measure
	// beside are the other members of its cluster: their processor time counts too.
	beside []*harness.Server
}

// usage is the CPU time and the context switches of all members so far.
func (r *recorder) usage() (cpu time.Duration, switches int64, err error) {
	for _, member := range append([]*harness.Server{r.srv}, r.beside...) {
		used, errCPU := harness.CPU(member.Pid())
		switched, errSwitches := harness.ContextSwitches(member.Pid())
		cpu, switches, err = cpu+used, switches+switched, first(err, errCPU, errSwitches)
	}
	return cpu, switches, err
}

func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// observe runs a load and gives its measure.
func (r *recorder) observe(name string, run func() (*result, error)) (measure, error) {
	before, switchesBefore, err := r.usage()
	if err != nil {
		return measure{}, err
	}
	res, err := run()
	if err != nil {
		return measure{}, fmt.Errorf("%s: %w", name, err)
	}
	if res.errors > 0 {
		return measure{}, fmt.Errorf("%s: %d calls failed, the first with %s", name, res.errors, res.first)
	}
	after, switchesAfter, err := r.usage()
	return measure{
		Name: name, Unit: "ops/s", Better: "more", Value: res.rate(), P50: ms(res.hist.quantile(0.5)), P99: ms(res.hist.quantile(0.99)),
		CPU: ms(after-before) / float64(res.hist.total) * 1000, Switches: float64(switchesAfter-switchesBefore) / float64(res.hist.total),
	}, err
}

// load runs one closed-loop load and records it.
func (r *recorder) load(name string, l load) error {
	if !r.settings.wants(name) {
		return nil
	}
	l.addr, l.duration = r.srv.Addr, r.settings.duration
	m, err := r.observe(name, l.run)
	if err == nil {
		r.add(m)
	}
	return err
}

func (r *recorder) add(m measure) {
	r.measures = append(r.measures, m)
	fmt.Printf("  %-12s round %d  %-52s %12.1f %-8s p50 %8.3f ms  p99 %8.3f ms  cpu %7.1f µs/op  switches %6.2f/op\n", r.subject, r.round, m.Name, m.Value, m.Unit, m.P50, m.P99, m.CPU, m.Switches)
}

// fillKeys puts keys [0, n).
func fillKeys(addr string, n, size int) (*result, error) {
	var counter atomic.Int64
	l := load{addr: addr, clients: 256, duration: time.Hour, count: int64(n), make: func(int) operation { return newFill(size, &counter) }}
	return withoutFailures(l.run())
}

// round measures everything on one subject, on a fresh data directory.
func (s *settings) round(sub subject, number int) ([]measure, error) {
	dir, err := os.MkdirTemp(s.dir, sub.name+"-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	floor, p50, err := fsyncFloor(s.dir, s.valueSize)
	if err != nil {
		return nil, err
	}
	r := &recorder{subject: sub.name, round: number, settings: s}
	r.add(measure{Name: "(fsync floor: append and fdatasync)", Unit: "ops/s", Better: "more", Value: floor, P50: ms(p50)})
	took, srv, err := startTime(sub, dir)
	if err != nil {
		return nil, err
	}
	r.srv = srv
	defer func() { r.srv.Close() }()
	r.add(measure{Name: "start, empty", Unit: "ms", Better: "less", Value: ms(took)})
	if now, _, err := harness.RSS(srv.Pid()); err == nil {
		r.add(measure{Name: "memory, empty", Unit: "MB", Better: "less", Value: float64(now) / 1e6})
	}
	if _, err := fillKeys(srv.Addr, s.keys, s.valueSize); err != nil {
		return nil, fmt.Errorf("fill: %w", err)
	}
	for _, step := range []func(*recorder) error{reads, pages, writes, leases, watches, slowWatches, openLoops, gateway} {
		if err := step(r); err != nil {
			return r.measures, err
		}
	}
	for _, kind := range []string{"off", "simple", "JWT"} {
		if err := r.authenticated(sub, kind); err != nil {
			return r.measures, err
		}
	}
	if err := overTLS(sub, r); err != nil {
		return r.measures, err
	}
	if s.bigKeys > 0 && s.wants("after filling") {
		return r.measures, s.big(sub, r)
	}
	return r.measures, nil
}

func reads(r *recorder) error {
	s := r.settings
	for _, clients := range s.clients {
		for _, serializable := range []bool{false, true} {
			kind := "linearizable"
			if serializable {
				kind = "serializable"
			}
			if err := r.load(fmt.Sprintf("get, %s, %d clients", kind, clients), load{clients: clients, make: func(int) operation { return newGet(s.keys, serializable) }}); err != nil {
				return err
			}
		}
	}
	for _, count := range []int{10, 100, 1000} {
		if err := r.load(fmt.Sprintf("range of %d keys, 64 clients", count), load{clients: 64, make: func(int) operation { return newWindow(s.keys, count) }}); err != nil {
			return err
		}
	}
	return nil
}

// pages reads pages of a long list while a writer runs.
func pages(r *recorder) error {
	s := r.settings
	conn, err := harness.Dial(r.srv.Addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	now, err := pb.NewKVClient(conn).Range(context.Background(), &pb.RangeRequest{Key: []byte("none")})
	if err != nil {
		return err
	}
	for _, limit := range []int{10, 500} {
		for _, later := range []bool{false, true} {
			which, revision := "first page", now.Header.Revision
			if later {
				which = "later page at a past revision"
			}
			name := fmt.Sprintf("%s of %d of %d keys, 64 clients, 500 puts/s", which, limit, s.keys)
			if !s.wants(name) {
				continue
			}
			var stop atomic.Bool
			done := make(chan error, 1)
			go func() {
				writer := openLoop{addr: r.srv.Addr, conns: 1, rate: 500, duration: time.Hour, next: repeat(newPut(s.keys, s.valueSize))}
				_, err := writer.run(&stop)
				done <- err
			}()
			err := r.load(name, load{clients: 64, make: func(int) operation {
				if later {
					return newLaterPage(s.keys, limit, revision)
				}
				return newFirstPage(limit)
			}})
			stop.Store(true)
			if werr := <-done; err == nil && werr != nil {
				err = fmt.Errorf("the writer beside: %w", werr)
			}
			if err != nil {
				return err
			}
		}
	}
	return putsBesideLargeReads(r)
}

// putsBesideLargeReads compares the p99 of puts alone and beside a reader of
// everything.
func putsBesideLargeReads(r *recorder) error {
	s := r.settings
	const rate = 1000
	name := fmt.Sprintf("put, %d a second", rate)
	beside := fmt.Sprintf("%s beside reads of %d keys", name, s.keys)
	if !s.wants(beside) {
		return nil
	}
	put := newPut(s.keys, s.valueSize)
	alone, err := r.steady(name, rate, put)
	if err != nil {
		return err
	}
	r.add(alone)
	// The reader of everything is a process of its own: beside it, this one would measure how its own goroutines
	// wait for each other.
	self, err := os.Executable()
	if err != nil {
		return err
	}
	reader := exec.Command(self, "load", "-addr", r.srv.Addr, "-op", "page", "-count", "0", "-clients", "1", "-duration", (s.duration + time.Minute).String())
	if err := reader.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- reader.Wait() }()
	together, err := r.steady(beside, rate, put)
	select {
	case early := <-ended:
		return fmt.Errorf("the reader beside ended early: %v", early)
	default:
	}
	if kerr := reader.Process.Kill(); err == nil {
		err = kerr
	}
	<-ended
	if err == nil {
		r.add(together)
	}
	return err
}

func writes(r *recorder) error {
	s := r.settings
	for _, clients := range s.clients {
		if err := r.load(fmt.Sprintf("put, %d clients", clients), load{clients: clients, make: func(int) operation { return newPut(s.keys, s.valueSize) }}); err != nil {
			return err
		}
	}
	for _, clients := range s.clients {
		if err := r.load(fmt.Sprintf("txn compare-and-put, %d clients", clients), load{clients: clients, make: func(int) operation { return newCompareAndPut(s.keys, s.valueSize) }}); err != nil {
			return err
		}
	}
	for _, writePercent := range []int{20, 80} {
		for _, clients := range s.clients {
			if clients != 64 && writePercent == 80 {
				continue
			}
			name := fmt.Sprintf("mixed, %d %% puts, %d clients", writePercent, clients)
			if err := r.load(name, load{clients: clients, make: func(int) operation {
				return &mixed{newGet(s.keys, false), newPut(s.keys, s.valueSize), writePercent}
			}}); err != nil {
				return err
			}
		}
	}
	return nil
}

func leases(r *recorder) error {
	for _, clients := range []int{1, 64} {
		if err := r.load(fmt.Sprintf("lease grant, %d clients", clients), load{clients: clients, make: func(int) operation { return newGrant(3600) }}); err != nil {
			return err
		}
	}
	for _, clients := range []int{1, 64} {
		name := fmt.Sprintf("lease keep-alive, %d streams", clients)
		if !r.settings.wants(name) {
			continue
		}
		k := keepAlive{addr: r.srv.Addr, clients: clients, duration: r.settings.duration}
		m, err := r.observe(name, k.run)
		if err != nil {
			return err
		}
		r.add(m)
	}
	return nil
}

func fanOutName(watchers int) string { return fmt.Sprintf("watch fan-out to %d watchers", watchers) }

// fanOut has a number of watchers told of writes, at a rate or, with 0, as many
// as they take.
func (r *recorder) fanOut(name string, watchers int, rate float64) (measure, error) {
	f := fanOut{addr: r.srv.Addr, watchers: watchers, perStream: max(watchers/100, 1), conns: min(watchers, 10), duration: r.settings.duration, rate: rate}
	m, err := r.observe(name, func() (*result, error) { return f.run(r.settings.valueSize) })
	m.Unit = "events/s"
	return m, err
}

func watches(r *recorder) error {
	for _, watchers := range r.settings.watchers {
		name := fanOutName(watchers)
		if !r.settings.wants(name) {
			continue
		}
		m, err := r.fanOut(name, watchers, 0)
		if err != nil {
			return err
		}
		r.add(m)
	}
	return nil
}

// big fills a fresh server with many keys, and measures memory, disk and a
// restart.
func (s *settings) big(sub subject, r *recorder) error {
	r.srv.Close()
	dir, err := os.MkdirTemp(s.dir, sub.name+"-big-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	srv, err := harness.Start(harness.Options{Bin: sub.bin, Flags: sub.flags, Dir: dir})
	if err != nil {
		return err
	}
	r.srv = srv
	res, err := fillKeys(srv.Addr, s.bigKeys, s.valueSize)
	if err != nil {
		return err
	}
	after := fmt.Sprintf("after filling with %d keys", s.bigKeys)
	r.add(measure{Name: after + ": puts", Unit: "ops/s", Better: "more", Value: res.rate(), P50: ms(res.hist.quantile(0.5)), P99: ms(res.hist.quantile(0.99))})
	// What runs behind the last reply is given a moment.
	time.Sleep(3 * time.Second)
	now, peak, err := harness.RSS(srv.Pid())
	if err != nil {
		return err
	}
	r.add(measure{Name: after + ": memory", Unit: "MB", Better: "less", Value: float64(now) / 1e6})
	r.add(measure{Name: after + ": memory at most", Unit: "MB", Better: "less", Value: float64(peak) / 1e6})
	if err := srv.Terminate(60 * time.Second); err != nil {
		return err
	}
	disk, err := harness.DiskUse(filepath.Join(dir, "data"))
	if err != nil {
		return err
	}
	r.add(measure{Name: after + ": disk", Unit: "MB", Better: "less", Value: float64(disk) / 1e6})
	begin := time.Now()
	if err := srv.Respawn(); err != nil {
		return err
	}
	r.add(measure{Name: after + ": start", Unit: "ms", Better: "less", Value: ms(time.Since(begin))})
	if now, _, err = harness.RSS(srv.Pid()); err != nil {
		return err
	}
	r.add(measure{Name: after + ": memory after a restart", Unit: "MB", Better: "less", Value: float64(now) / 1e6})
	return nil
}
