package main

import (
	"context"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"rusd/tests/harness"
)

// balancedFor is longer than kube-apiserver's keep-alive time and timeout together.
const balancedFor = 45 * time.Second

// balancedClient is etcd's Go client with every endpoint.
type balancedClient struct {
	name             string
	keepAliveTimeout time.Duration
	isProxied        bool
}

// kube-apiserver has the first one's keep-alive.
var balancedClients = []balancedClient{
	{name: "keep-alive timeout 10s", keepAliveTimeout: 10 * time.Second},
	{name: "keep-alive timeout 1s", keepAliveTimeout: time.Second},
	{name: "grpc-proxy", keepAliveTimeout: 10 * time.Second, isProxied: true},
}

// measureBalanced reports for how long the puts of each client fail or take over a second, after the leader is lost.
func measureBalanced(f *faulty, bin string, lose func() error, add func(name, unit string, value float64)) error {
	endpoints := strings.Split(addrsOf(f.Members), ",")
	proxy, err := harness.StartProxy(bin, "grpc-proxy", "--endpoints="+addrsOf(f.Members))
	if err != nil {
		return err
	}
	defer proxy.Close()
	var running sync.WaitGroup
	var mu sync.Mutex
	lostAt := time.Now().Add(settleFor)
	harmedFor, failed := make([]time.Duration, len(balancedClients)), make([]int, len(balancedClients))
	for i, kind := range balancedClients {
		config := clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop(), DialKeepAliveTime: 30 * time.Second, DialKeepAliveTimeout: kind.keepAliveTimeout}
		if kind.isProxied {
			config.Endpoints = []string{proxy.Addr}
		}
		client, err := clientv3.New(config)
		if err != nil {
			return err
		}
		defer client.Close()
		put := func() {
			ctx, cancel := context.WithTimeout(f.ctx, localDeadline)
			defer cancel()
			due := time.Now()
			_, err := client.Put(ctx, "/balanced", "")
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed[i]++
			}
			if err != nil || time.Since(due) > time.Second {
				harmedFor[i] = max(harmedFor[i], due.Sub(lostAt))
			}
		}
		running.Go(func() {
			for time.Since(lostAt) < balancedFor && waitFor(f.ctx, time.Second/localRate) {
				running.Go(put)
			}
		})
	}
	time.Sleep(time.Until(lostAt))
	lost := async(lose)
	running.Wait()
	for i, kind := range balancedClients {
		add(kind.name+", puts fail or are slow for", "s", harmedFor[i].Seconds())
		add(kind.name+", failed", "requests", float64(failed[i]))
	}
	f.cancel()
	return <-lost
}
