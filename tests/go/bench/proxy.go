package main

import (
	"flag"
	"fmt"
	"os"
	"time"

	"rusd/tests/harness"
)

// proxyLoad is one row of the comparison.
type proxyLoad struct {
	name string
	run  func(addr string) (*result, error)
}

const proxyKeys, proxyValueBytes = 100_000, 256

func proxyLoads(watchers int, duration time.Duration) (loads []proxyLoad) {
	for _, perStream := range []int{100, 1} {
		loads = append(loads, proxyLoad{fmt.Sprintf("events, %d watchers, %d a stream", watchers, perStream), func(addr string) (*result, error) {
			return (&fanOut{addr: addr, watchers: watchers, perStream: perStream, conns: 10, duration: duration}).run(proxyValueBytes)
		}})
	}
	for _, clients := range []int{1, 64} {
		add := func(name string, op func(int) operation) {
			loads = append(loads, proxyLoad{fmt.Sprintf("%s, %d clients", name, clients), func(addr string) (*result, error) {
				return (&load{addr: addr, clients: clients, duration: duration, make: op}).run()
			}})
		}
		add("get", func(int) operation { return newGet(proxyKeys, false) })
		add("put", func(int) operation { return newPut(proxyKeys, proxyValueBytes) })
	}
	return loads
}

// proxies compares the gRPC proxies of etcd and rusd, in front of the same member.
func proxies(args []string) error {
	fs := flag.NewFlagSet("proxy", flag.ExitOnError)
	rounds := fs.Int("rounds", 3, "alternate rounds; medians are reported")
	duration := fs.Duration("duration", 2*time.Second, "of each load")
	watchers := fs.Int("watchers", 10_000, "watchers of one prefix")
	only := fs.String("only", "", "regular expression of the rows to measure")
	parent := fs.String("dir", "", "where the member keeps its data (default: the temporary directory)")
	fs.Parse(args)
	dir, err := os.MkdirTemp(*parent, "proxy-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	member, err := harness.Start(harness.Options{Bin: harness.SubjectBin(), Dir: dir})
	if err != nil {
		return err
	}
	defer member.Close()
	if _, err := fillKeys(member.Addr, proxyKeys, proxyValueBytes); err != nil {
		return err
	}
	fmt.Printf("%s. One rusd member, %d-byte values, medians of %d rounds of %v. Each cell has etcd's proxy, rusd's and their ratio. "+
		"CPU and memory are the proxy's, and include creating the watchers.\n\n", machine(), proxyValueBytes, *rounds, *duration)
	fmt.Println("| Load | Per second | CPU, µs each | p99, ms | Peak memory, MB | Watches on the member |\n|---|---:|---:|---:|---:|---:|")
	for _, l := range proxyLoads(*watchers, *duration) {
		if !selects(*only, l.name) {
			continue
		}
		var columns [5][2][]float64
		for range *rounds {
			for side, bin := range []string{harness.EtcdBin(), harness.SubjectBin()} {
				figures, err := l.measure(bin, member)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", l.name, bin, err)
				}
				for i, figure := range figures {
					columns[i][side] = append(columns[i][side], figure)
				}
			}
		}
		fmt.Printf("| %s |", l.name)
		for _, column := range columns[:4] {
			etcd, rusd := median(column[0]), median(column[1])
			fmt.Printf(" %s / %s (%s) |", short(etcd), short(rusd), ratio(rusd, etcd))
		}
		fmt.Printf(" %.0f / %.0f |\n", median(columns[4][0]), median(columns[4][1]))
	}
	return nil
}

// measure runs the load through a new proxy, and returns a figure for each column.
func (l proxyLoad) measure(bin string, member *harness.Server) ([]float64, error) {
	proxy, err := harness.StartProxy(bin, "grpc-proxy", "--endpoints="+member.Addr)
	if err != nil {
		return nil, err
	}
	defer proxy.Close()
	watches := make(chan float64)
	go func() {
		for most := 0.0; ; {
			select {
			case watches <- most:
				return
			case <-time.After(500 * time.Millisecond):
				now, _ := harness.ScrapeSeries(member.ClientURL+"/metrics", "etcd_debugging_mvcc_watcher_total")
				most = max(most, now)
			}
		}
	}()
	before := harness.Must(harness.CPU(proxy.Pid()))
	res, err := l.run(proxy.Addr)
	most := <-watches
	if err != nil {
		return nil, err
	}
	if res.errors > 0 {
		return nil, fmt.Errorf("%d calls failed, the first with %s", res.errors, res.first)
	}
	cpu := harness.Must(harness.CPU(proxy.Pid())) - before
	_, peak, err := harness.RSS(proxy.Pid())
	return []float64{res.rate(), 1000 * ms(cpu) / float64(res.hist.total), ms(res.hist.quantile(0.99)), float64(peak) / 1e6, most}, err
}
