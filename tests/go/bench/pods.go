package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"rusd/tests/harness"
)

const (
	podClients = 32
	podPrefix  = "/registry/pods/default/"
	// podsPerPage is the size of a page of Kubernetes' lists.
	podsPerPage = 500
)

// podCase is one cluster, and what is written to it.
type podCase struct {
	name    string
	members int
	// isEncrypted replaces each value by random bytes, as an encrypting API server writes.
	isEncrypted bool
}

type podRun struct {
	podCase
	workloads   []workload
	pods, pages int
	settle      time.Duration
}

// pods measures the cost of large objects that are rewritten with small changes, of their lists, and of their compaction.
func pods(args []string) error {
	fs := flag.NewFlagSet("pods", flag.ExitOnError)
	count := fs.Int("pods", 20_000, "pods, each in four versions")
	pages := fs.Int("pages", 500, "pages of 500 pods that are read after the writes; 0 leaves them out")
	kinds := fs.Int("workloads", 5_000, "workloads that the pods belong to")
	objects := fs.String("objects", "", "a JSON file that replaces the generated workloads: lists of four versions in base64, in which ~ marks a pod's own bytes")
	settle := fs.Duration("settle", 30*time.Second, "from the compaction to the measurement of the disk; 0 leaves the compaction out")
	rounds := fs.Int("rounds", 1, "alternate rounds; medians are reported")
	only := fs.String("only", "", "regular expression of the cases: one member, three members, encrypted")
	before := fs.String("before", "", "another build of rusd, measured beside this one")
	withEtcd := fs.Bool("etcd", true, "compare with etcd")
	fs.Parse(args)
	wanted, err := regexp.Compile(*only)
	cases := slices.DeleteFunc([]podCase{{"one member", 1, false}, {"three members", 3, false}, {"encrypted", 1, true}},
		func(c podCase) bool { return err != nil || !wanted.MatchString(c.name) })
	if len(cases) == 0 || min(*count, *kinds, *rounds) < 1 {
		return errors.New("nothing to measure: -only must match a case, and -pods, -workloads and -rounds must be positive")
	}
	var subjects []subject
	if *withEtcd {
		subjects = append(subjects, subject{name: "etcd", bin: harness.EtcdBin()})
	}
	if *before != "" {
		subjects = append(subjects, subject{name: "before", bin: *before})
	}
	subjects = append(subjects, subject{name: "rusd", bin: harness.SubjectBin()})
	workloads, err := podWorkloads(*objects, *kinds)
	if err != nil {
		return err
	}
	rep := newReport()
	for round := 1; round <= *rounds; round++ {
		for _, c := range cases {
			for _, sub := range subjects {
				r := &recorder{subject: sub.name, round: round, settings: &settings{keys: 1000, valueSize: 256}}
				if err := (podRun{c, workloads, *count, *pages, *settle}).run(r, sub.bin); err != nil {
					return fmt.Errorf("%s, %s: %w", c.name, sub.name, err)
				}
				rep.add(sub.name, r.measures)
			}
		}
	}
	conditions := fmt.Sprintf("%s. %d clients write %d pods of %d workloads, in %d versions each. Figures are sums over the members, and medians of %d rounds.",
		machine(), podClients, *count, len(workloads), podVersions, *rounds)
	fmt.Println("\n" + rep.markdown(conditions, ""))
	return nil
}

// podWriter writes the versions of one pod after another.
type podWriter struct {
	podRun
	numbers      *atomic.Int64
	noise        *rand.ChaCha8
	number, sent int
	value, body  []byte
}

func (w *podWriter) next(*rand.Rand) (string, []byte) {
	version := w.sent % podVersions
	if w.sent++; version == 0 {
		w.number = int(w.numbers.Add(1))
	}
	w.value = w.workloads[rand.NewPCG(uint64(w.number), 2).Uint64()%uint64(len(w.workloads))].pod(w.value, w.number, version)
	if w.isEncrypted {
		w.noise.Read(w.value)
	}
	w.body = w.body[:0]
	for i, field := range [][]byte{podKey(uint32(w.number) * 2654435761), w.value} {
		w.body = protowire.AppendBytes(protowire.AppendTag(w.body, protowire.Number(i+1), protowire.BytesType), field)
	}
	return pathPut, w.body
}

func (w *podWriter) done(int) {}

func podKey(hash uint32) []byte { return fmt.Appendf(nil, "%s%08x", podPrefix, hash) }

// podLister reads full pages from random keys on. The pods are spread evenly over the hashes.
type podLister struct{ pods int }

func (l podLister) next(rnd *rand.Rand) (string, []byte) {
	share := rnd.Float64() * max(0, 1-1.1*podsPerPage/float64(l.pods))
	page := &pb.RangeRequest{Key: podKey(uint32(share * (1 << 32))), RangeEnd: []byte(podPrefix + "g"), Limit: podsPerPage}
	return pathRange, harness.Must(proto.Marshal(page))
}

func (podLister) done(int) {}

// podUsage is what all members have used so far.
type podUsage struct {
	disk, written int64
}

func (c *cluster) podUsage() (sum podUsage, err error) {
	for _, m := range c.Members {
		disk, errDisk := harness.DiskUse(m.DataDir())
		written, errWritten := harness.WrittenBytes(m.Pid())
		sum, err = podUsage{sum.disk + disk, sum.written + written}, first(err, errDisk, errWritten)
	}
	return sum, err
}

// withoutFailures turns failed requests into an error.
func withoutFailures(res *result, err error) (*result, error) {
	if err == nil && res.errors > 0 {
		err = fmt.Errorf("%d requests failed, the first with %s", res.errors, res.first)
	}
	return res, err
}

func (p podRun) run(r *recorder, bin string) error {
	kind := harness.Options{Bin: bin, Flags: []string{"--quota-backend-bytes=8589934592"}}
	members, err := harness.StartCluster(slices.Repeat([]harness.Options{kind}, p.members))
	if err != nil {
		return err
	}
	defer members.Close()
	c := &cluster{recorder: r, Cluster: members}
	add := func(name, unit, better string, value float64) {
		r.add(measure{Name: p.name + ": " + name, Unit: unit, Better: better, Value: value})
	}
	var numbers atomic.Int64
	l := load{addr: addrsOf(c.Members), clients: podClients, duration: time.Hour, count: int64(p.pods * podVersions)}
	l.make = func(client int) operation {
		return &podWriter{podRun: p, numbers: &numbers, noise: rand.NewChaCha8([32]byte{byte(client)})}
	}
	res, cpu, err := c.runUntilIdle(l)
	used, errUsed := c.podUsage()
	if err := first(err, errUsed); err != nil {
		return err
	}
	add("puts", "ops/s", "more", res.rate())
	add("CPU", "µs/op", "less", cpu.total)
	add("CPU on the busiest thread", "µs/op", "less", cpu.busiest)
	add("written to the disk", "MB", "less", float64(used.written)/1e6)
	add("disk with the history", "MB", "less", float64(used.disk)/1e6)
	if p.pages > 0 && p.pods >= podsPerPage {
		l.count, l.make = int64(p.pages), func(int) operation { return podLister{p.pods} }
		if _, cpu, err = c.runUntilIdle(l); err != nil {
			return err
		}
		add("CPU for a page of 500 pods", "ms", "less", cpu.total/1000)
	}
	if p.settle == 0 {
		return nil
	}
	took, lost, err := c.compactUnderLoad()
	if err != nil {
		return err
	}
	time.Sleep(p.settle)
	used, err = c.podUsage()
	add("compaction", "s", "less", took.Seconds())
	add("rate that other writers keep meanwhile", "%", "more", 100*(1-lost))
	add("disk after the compaction", "MB", "less", float64(used.disk)/1e6)
	return err
}

// compactUnderLoad compacts beside small puts, and returns the share of their rate that this costs. It then compacts
// those puts too.
func (c *cluster) compactUnderLoad() (took time.Duration, lost float64, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), joinPatience)
	defer cancel()
	client := pb.NewKVClient(c.Members[0].Conn)
	// The result compacts to the revision of now.
	compaction := func() func() error {
		newest, err := client.Range(ctx, &pb.RangeRequest{Key: key(0)})
		return func() error {
			if err == nil {
				_, err = client.Compact(ctx, &pb.CompactionRequest{Revision: newest.Header.Revision, Physical: true})
			}
			return err
		}
	}
	ofPods := compaction()
	alone, errAlone := withoutFailures(c.loaded(func() error { time.Sleep(settleFor); return nil }))
	beside, errBeside := withoutFailures(c.loaded(ofPods))
	if err := first(errAlone, errBeside); err != nil {
		return 0, 0, err
	}
	return beside.elapsed, 1 - beside.rate()/alone.rate(), compaction()()
}
