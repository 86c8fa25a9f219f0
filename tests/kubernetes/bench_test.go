package kubernetes

import (
	"context"
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
	watchtools "k8s.io/client-go/tools/watch"

	"rusd/tests/harness"
)

var benchMembers = flag.Int("members", 1, "the size of the store in benchmarks")

// load is a row of the table: a fixed amount of work. What prepares it is not measured.
type load struct {
	name    string
	prepare func(scope)
	work    func(scope)
}

func BenchmarkPods(b *testing.B)      { measure(b, rollout(50), rollout(500)) }
func BenchmarkNodes1000(b *testing.B) { measure(b, heartbeats(1000)) }
func BenchmarkNodes5000(b *testing.B) { measure(b, heartbeats(5000)) }

// BenchmarkLight has the loads of a small cluster, which leave the store mostly idle.
func BenchmarkLight(b *testing.B) {
	wait := func(d time.Duration) func(scope) { return func(scope) { time.Sleep(d) } }
	measure(b,
		load{"an idle control plane, 60 s", wait(10 * time.Second), wait(time.Minute)},
		load{name: "1,000 objects of 1 kB written and watched", work: func(s scope) { writeAndWatch(s, 1000) }},
		rollout(200))
}

func BenchmarkObjects(b *testing.B) {
	const count = 30_000
	measure(b,
		load{name: "30,000 objects of 1 kB written and watched", work: func(s scope) { writeAndWatch(s, count) }},
		load{name: "and listed 10 times, in pages of 500", prepare: func(s scope) {
			// Otherwise the store would hear nothing of these lists.
			s.restartAPIServer("--watch-cache-sizes=configmaps#0")
		}, work: func(s scope) {
			for range 10 {
				equal(countByPages(s), count)
			}
		}})
}

func rollout(pods int) load {
	return load{fmt.Sprint(pods, " pods started and rolled out"), func(s scope) { s.growTo(10) }, func(s scope) {
		s.deploy(pods)
		s.roll("next")
	}}
}

func heartbeats(nodes int) load {
	return load{fmt.Sprint(nodes, " nodes, 3 heartbeats each"), func(s scope) { s.growTo(nodes) }, func(s scope) {
		goal := s.store.revision() + 3*int64(nodes)
		eventually(func() { expect(s.store.revision() >= goal, "too few heartbeats") })
	}}
}

func writeAndWatch(s scope, count int) {
	maps := s.typed.CoreV1().ConfigMaps(s.namespace)
	from := s.cached().list(meta.ListOptions{}).GetResourceVersion()
	w := must(watchtools.NewRetryWatcherWithContext(context.Background(), from,
		cache.NewFilteredListWatchFromClient(s.typed.CoreV1().RESTClient(), "configmaps", s.namespace,
			func(options *meta.ListOptions) { options.FieldSelector = mine })))
	defer w.Stop()
	parallel(count, 16, func(i int) {
		must(maps.Create(soon(), &core.ConfigMap{
			ObjectMeta: meta.ObjectMeta{Name: fmt.Sprint("o", i)}, Data: map[string]string{"a": rand.String(1000)},
		}, meta.CreateOptions{}))
		equal((<-w.ResultChan()).Type, watch.Added)
	})
}

func countByPages(s scope) (count int) {
	for options := (meta.ListOptions{Limit: 500}); ; {
		page := must(s.typed.CoreV1().ConfigMaps("").List(soon(), options))
		for _, item := range page.Items {
			if item.Data["a"] != "" {
				count++
			}
		}
		if options.Continue = page.Continue; page.Continue == "" {
			return count
		}
	}
}

// measure puts the loads in turn on a new control plane for each product, and prints a table.
func measure(b *testing.B, loads ...load) {
	var costs [2][][]float64
	for i, on := range []product{etcd, rusd} {
		if !b.Run(on.name, func(b *testing.B) {
			insist(b, func() {
				p := startPlane(b, on, *benchMembers)
				for _, l := range loads {
					costs[i] = append(costs[i], l.cost(p.newScope()))
				}
			})
		}) {
			return
		}
	}
	fmt.Println("\n| etcd / rusd | requests, k | CPU, s | memory, MB | without mapped files | disk, MB | p50, ms | p99, ms |")
	fmt.Println("|---|---:|---:|---:|---:|---:|---:|---:|")
	for row, l := range loads {
		fmt.Print("| ", l.name)
		for column, ofEtcd := range costs[0][row] {
			ofRusd := costs[1][row][column]
			fmt.Printf(" | %.1f / %.1f (%.2fx)", ofEtcd, ofRusd, ofRusd/ofEtcd)
		}
		fmt.Println(" |")
	}
}

// cost is the columns of a row.
func (l load) cost(s scope) []float64 {
	if l.prepare != nil {
		l.prepare(s)
	}
	before := s.metrics()
	cpuBefore, _, _, _ := s.store.usage()
	l.work(s)
	cpu, memory, anonymous, disk := s.store.usage()
	after := s.metrics()
	const requests, latency = "etcd_requests_total", "etcd_request_duration_seconds"
	return []float64{
		(after.count(requests) - before.count(requests)) / 1e3, cpu - cpuBefore, memory, anonymous, disk,
		1e3 * after.quantileSince(before, latency, 0.5), 1e3 * after.quantileSince(before, latency, 0.99),
	}
}

// usage is the processor time of all members, and the memory and disk of the largest.
func (s *store) usage() (cpuSeconds, memoryMB, anonymousMB, diskMB float64) {
	for _, m := range s.members {
		var size, resident, ofFiles int
		must(fmt.Sscan(string(must(os.ReadFile(fmt.Sprintf("/proc/%d/statm", m.process.Pid)))), &size, &resident, &ofFiles))
		cpuSeconds += must(harness.CPU(m.process.Pid)).Seconds()
		memoryMB = max(memoryMB, float64(resident*os.Getpagesize())/1e6)
		anonymousMB = max(anonymousMB, float64((resident-ofFiles)*os.Getpagesize())/1e6)
		// A file may go while they are counted.
		eventually(func() { diskMB = max(diskMB, float64(must(harness.DiskUse(m.dataDir())))/1e6) })
	}
	return cpuSeconds, memoryMB, anonymousMB, diskMB
}
