package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/tests/harness"
)

// affinitySource makes a dynamically linked program see CPUS processors.
const affinitySource = `
int sched_getaffinity(int pid, unsigned long bytes, unsigned char *mask) {
	for (unsigned long at = 0; at < bytes; at++)
		mask[at] = at < CPUS / 8 ? 255 : at == CPUS / 8 ? (1 << CPUS % 8) - 1 : 0;
	return 0;
}`

const (
	hostClients = 32
	hostPods    = 6000
	pagePods    = 500
	replayPods  = 1000
)

// startWithCPUs starts a member that sizes its threads for so many CPUs. It keeps its files in dir.
func startWithCPUs(bin, dir string, cpus int, flags ...string) (*harness.Server, error) {
	library := filepath.Join(dir, "affinity.so")
	compile := exec.Command("cc", "-shared", "-fPIC", fmt.Sprint("-DCPUS=", cpus), "-o", library, "-xc", "-")
	compile.Stdin = strings.NewReader(affinitySource)
	if out, err := compile.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compiling %s: %w\n%s", library, err, out)
	}
	under := []string{"env", "LD_PRELOAD=" + library, fmt.Sprint("GOMAXPROCS=", cpus)}
	s, err := harness.Start(harness.Options{Bin: bin, Dir: dir, Flags: flags, Under: under})
	if err == nil && !strings.Contains(s.LogTail(1000), fmt.Sprintf(`"max-cpu-set":%d,`, cpus)) {
		s.Close()
		return nil, errFewCPUs
	}
	return s, err
}

var errFewCPUs = errors.New("the server ignores the reported CPUs: use a dynamically linked build, without a CPU quota")

// threadTimes returns the CPU time of each thread, by its name and ID.
func threadTimes(pid int) map[[2]string]time.Duration {
	times := map[[2]string]time.Duration{}
	tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
	for _, task := range tasks {
		name, _ := os.ReadFile(task + "/comm")
		stat, _ := os.ReadFile(task + "/schedstat")
		var used time.Duration
		// A thread may have exited since.
		if _, err := fmt.Sscan(string(stat), &used); err == nil {
			times[[2]string{strings.TrimSpace(string(name)), filepath.Base(task)}] = used
		}
	}
	return times
}

// hostLoad is a request that is sent count times. The pods are written twice, in as many revisions.
type hostLoad struct {
	name  string
	count int
	send  func(ctx context.Context, conn *grpc.ClientConn, n int) error
}

func (l hostLoad) run(addr string) error {
	ctx, cancel := context.WithTimeout(context.Background(), joinPatience)
	defer cancel()
	var clients sync.WaitGroup
	errs := make([]error, hostClients)
	for client := range hostClients {
		conn, err := harness.Dial(addr)
		if err != nil {
			return err
		}
		defer conn.Close()
		clients.Go(func() {
			for n := client; n < l.count && errs[client] == nil; n += hostClients {
				errs[client] = l.send(ctx, conn, n)
			}
		})
	}
	clients.Wait()
	return first(errs...)
}

func readPage(ctx context.Context, conn *grpc.ClientConn, n int) error {
	res, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: key(n * pagePods % hostPods), RangeEnd: key(hostPods), Limit: pagePods})
	if err == nil && len(res.Kvs) != pagePods {
		err = fmt.Errorf("a page has %d pods, not %d", len(res.Kvs), pagePods)
	}
	return err
}

// replayFrom watches count revisions of one put each, with previous values, and checks their order.
func replayFrom(ctx context.Context, conn *grpc.ClientConn, next, count int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewWatchClient(conn).Watch(ctx, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	create := &pb.WatchCreateRequest{Key: key(0), RangeEnd: key(hostPods), StartRevision: next, PrevKv: true}
	err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
	for end := next + count; err == nil && next < end; {
		var res *pb.WatchResponse
		res, err = stream.Recv()
		for _, event := range res.GetEvents() {
			if event.Kv.ModRevision != next || event.PrevKv.GetVersion() != event.Kv.Version-1 {
				return fmt.Errorf("expected revision %d with its previous value, got revision %d", next, event.Kv.ModRevision)
			}
			next++
		}
	}
	return err
}

// largeHost reports more CPUs to a member than the machine has. It shows how work is spread, but no lock contention.
func largeHost(args []string) error {
	fs := flag.NewFlagSet("large-host", flag.ExitOnError)
	cpus := fs.Int("cpus", 192, "CPUs that the member sees")
	workloads, err := podWorkloads("", 1000)
	if err != nil {
		return err
	}
	loads := []hostLoad{
		{"put of a pod", 2 * hostPods, func(ctx context.Context, conn *grpc.ClientConn, n int) error {
			pod := workloads[n%hostPods%len(workloads)].pod(nil, n%hostPods, n/hostPods)
			_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: key(n % hostPods), Value: pod})
			return err
		}},
		{"page of 500 pods", 4 * hostClients, readPage},
		{"replay of 1,000 pods", hostClients, func(ctx context.Context, conn *grpc.ClientConn, n int) error {
			return replayFrom(ctx, conn, int64(2*hostPods-replayPods-8*n), replayPods)
		}},
	}
	return measureEach(fs, args, func(r *recorder, bin string) error {
		dir, err := os.MkdirTemp("", "rusd-host-")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		s, err := startWithCPUs(bin, dir, *cpus)
		if err != nil {
			return err
		}
		defer s.Close()
		time.Sleep(settleFor)
		r.add(measure{Name: fmt.Sprintf("idle on %d CPUs", *cpus), Unit: "threads", Better: "less", Value: float64(len(threadTimes(s.Pid())))})
		for _, l := range loads {
			if err := l.measure(r, s); err != nil {
				return fmt.Errorf("%s: %w", l.name, err)
			}
		}
		return nil
	})
}

// measure divides the load's CPU time by that of its busiest thread. That bounds the cores that it can use.
func (l hostLoad) measure(r *recorder, s *harness.Server) error {
	began, errBegan := cpuAtRest(s.Pid())
	before := threadTimes(s.Pid())
	errLoad := l.run(s.Addr)
	ended, errEnded := harness.CPU(s.Pid())
	if err := first(errBegan, errLoad, errEnded); err != nil {
		return err
	}
	var busiest time.Duration
	for thread, used := range threadTimes(s.Pid()) {
		busiest = max(busiest, used-before[thread])
	}
	r.add(measure{Name: l.name + ": can use", Unit: "cores", Better: "more", Value: ms(ended-began) / ms(busiest)})
	r.add(measure{Name: l.name + ": CPU", Unit: "ms", Better: "less", Value: ms(ended-began) / float64(l.count)})
	return nil
}
