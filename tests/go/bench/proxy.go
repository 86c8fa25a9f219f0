package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"rusd/tests/harness"
)

// proxyLoad is one row of the comparison.
type proxyLoad struct {
	name string
	// keys is how many the member holds at the start.
	keys int
	run  func(addr string) (*result, error)
}

const proxyKeys, proxyValueBytes = 100_000, 256

func proxyLoads(watchers int, duration time.Duration) (loads []proxyLoad) {
	for _, perStream := range []int{100, 1} {
		loads = append(loads, proxyLoad{fmt.Sprintf("events, %d watchers, %d a stream", watchers, perStream), 0, func(addr string) (*result, error) {
			return (&fanOut{addr: addr, watchers: watchers, perStream: perStream, conns: 10, duration: duration}).run(proxyValueBytes)
		}})
	}
	// The rate is fixed, so that the member has the same work behind both proxies.
	loads = append(loads, proxyLoad{fmt.Sprintf("events, %d watchers of distinct keys", watchers), 0, func(addr string) (*result, error) {
		return (&fanOut{addr: addr, watchers: watchers, perStream: 100, conns: 10, duration: duration, rate: 100, distinct: true}).run(proxyValueBytes)
	}})
	for _, clients := range []int{1, 64} {
		add := func(name string, op func(int) operation) {
			loads = append(loads, proxyLoad{fmt.Sprintf("%s, %d clients", name, clients), proxyKeys, func(addr string) (*result, error) {
				return (&load{addr: addr, clients: clients, duration: duration, make: op}).run()
			}})
		}
		add("get", func(int) operation { return newGet(proxyKeys, false) })
		add("put", func(int) operation { return newPut(proxyKeys, proxyValueBytes) })
	}
	return loads
}

// proxyColumns are the figures of a run, in the order of measure.
var proxyColumns = []string{"Per second", "CPU, µs each", "p99, ms", "Peak memory, MB",
	"Member: CPU, ms", "Member: peak memory, MB", "Member: messages", "Member: streams", "Member: watches"}

// proxies compares the gRPC proxies of etcd and rusd, in front of equal members.
func proxies(args []string) error {
	fs := flag.NewFlagSet("proxy", flag.ExitOnError)
	rounds := fs.Int("rounds", 3, "alternate rounds; medians are reported")
	duration := fs.Duration("duration", 2*time.Second, "of each load")
	watchers := fs.Int("watchers", 10_000, "watchers of one prefix, or of a key each")
	only := fs.String("only", "", "regular expression of the rows to measure")
	parent := fs.String("dir", "", "where the member keeps its data (default: the temporary directory)")
	memberBin := fs.String("member", harness.SubjectBin(), "the member's program")
	fs.Parse(args)
	fmt.Printf("%s. A new %s member for each run, %d-byte values, medians of %d rounds of %v. Each cell has etcd's proxy, rusd's and "+
		"their ratio. CPU and memory include creating the watchers.\n\n", machine(), filepath.Base(*memberBin), proxyValueBytes, *rounds, *duration)
	fmt.Printf("| Load | %s |\n|---|%s\n", strings.Join(proxyColumns, " | "), strings.Repeat("---:|", len(proxyColumns)))
	for _, l := range proxyLoads(*watchers, *duration) {
		if !selects(*only, l.name) {
			continue
		}
		columns := make([][2][]float64, len(proxyColumns))
		for range *rounds {
			for side, bin := range []string{harness.EtcdBin(), harness.SubjectBin()} {
				figures, err := l.measure(bin, *memberBin, *parent)
				if err != nil {
					return fmt.Errorf("%s, %s: %w", l.name, bin, err)
				}
				for i, figure := range figures {
					columns[i][side] = append(columns[i][side], figure)
				}
			}
		}
		fmt.Printf("| %s |", l.name)
		for i, column := range columns {
			if etcd, rusd := median(column[0]), median(column[1]); i < len(columns)-3 {
				fmt.Printf(" %s / %s (%s) |", short(etcd), short(rusd), ratio(rusd, etcd))
			} else {
				fmt.Printf(" %.0f / %.0f |", etcd, rusd)
			}
		}
		fmt.Println()
	}
	return nil
}

// measure runs the load through a new proxy to a new member, so that both peaks of memory are its own.
func (l proxyLoad) measure(bin, memberBin, parent string) ([]float64, error) {
	dir, err := os.MkdirTemp(parent, "proxy-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	member, err := harness.Start(harness.Options{Bin: memberBin, Dir: dir})
	if err != nil {
		return nil, err
	}
	defer member.Close()
	if l.keys > 0 {
		if _, err := fillKeys(member.Addr, l.keys, proxyValueBytes); err != nil {
			return nil, err
		}
	}
	proxy, err := harness.StartProxy(bin, "grpc-proxy", "--endpoints="+member.Addr)
	if err != nil {
		return nil, err
	}
	defer proxy.Close()
	metrics := member.ClientURL + "/metrics"
	const received = "grpc_server_msg_received_total"
	messagesBefore, err := harness.ScrapeSum(metrics, received)
	if err != nil {
		return nil, err
	}
	peaks := make(chan []float64)
	go sampleMaxima(metrics, peaks, "etcd_debugging_mvcc_watch_stream_total", "etcd_debugging_mvcc_watcher_total")
	proxyBefore, memberBefore := harness.Must(harness.CPU(proxy.Pid())), harness.Must(harness.CPU(member.Pid()))
	res, err := l.run(proxy.Addr)
	most := <-peaks
	if err != nil {
		return nil, err
	}
	if res.errors > 0 {
		return nil, fmt.Errorf("%d calls failed, the first with %s", res.errors, res.first)
	}
	proxyCPU, memberCPU := harness.Must(harness.CPU(proxy.Pid()))-proxyBefore, harness.Must(harness.CPU(member.Pid()))-memberBefore
	_, proxyPeak, proxyErr := harness.RSS(proxy.Pid())
	_, memberPeak, memberErr := harness.RSS(member.Pid())
	messages, err := harness.ScrapeSum(metrics, received)
	figures := []float64{res.rate(), 1000 * ms(proxyCPU) / float64(res.hist.total), ms(res.hist.quantile(0.99)), float64(proxyPeak) / 1e6,
		ms(memberCPU), float64(memberPeak) / 1e6, messages - messagesBefore}
	return append(figures, most...), errors.Join(proxyErr, memberErr, err)
}

// sampleMaxima reads some series twice a second, until their highest values are taken from the channel.
func sampleMaxima(url string, maxima chan<- []float64, series ...string) {
	for most := make([]float64, len(series)); ; {
		select {
		case maxima <- most:
			return
		case <-time.After(500 * time.Millisecond):
			for i, name := range series {
				now, _ := harness.ScrapeSeries(url, name)
				most[i] = max(most[i], now)
			}
		}
	}
}
