package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// expiryObserved bounds the observation. etcd revokes about a thousand leases a second.
const expiryObserved = time.Minute

// numbered makes the requests 0, 1, 2 and so on, shared by all clients.
type numbered struct {
	path    string
	counter *atomic.Int64
	request func(n int) proto.Message
}

func (o *numbered) next(*rand.Rand) (string, []byte) {
	// These messages have no field that can fail to encode.
	body, _ := proto.Marshal(o.request(int(o.counter.Add(1)) - 1))
	return o.path, body
}

func (o *numbered) done(int) {}

func (r *scaleRun) send(path string, count int, request func(n int) proto.Message) error {
	var counter atomic.Int64
	return succeeded(&load{addr: r.srv.Addr, clients: 256, duration: scalePatience, count: int64(count), make: func(int) operation {
		return &numbered{path, &counter, request}
	}})
}

// grantExpiring gives each key a lease of its own. All leases end in the second before the given time.
func (r *scaleRun) grantExpiring(end time.Time) error {
	const putsPerTxn = 40
	err := r.send(pathGrant, r.keys, func(n int) proto.Message {
		return &pb.LeaseGrantRequest{ID: int64(n + 1), TTL: int64(time.Until(end).Seconds())}
	})
	if err == nil {
		err = r.send(pathTxn, (r.keys+putsPerTxn-1)/putsPerTxn, func(txn int) proto.Message {
			var puts []*pb.RequestOp
			for n := txn * putsPerTxn; n < min((txn+1)*putsPerTxn, r.keys); n++ {
				put := &pb.PutRequest{Key: key(n), Lease: int64(n + 1)}
				puts = append(puts, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}})
			}
			return &pb.TxnRequest{Success: puts}
		})
	}
	if time.Until(end) < 2*time.Second {
		return fmt.Errorf("the leases were not ready within %v; raise -expire-after", r.expireAfter)
	}
	return err
}

// expire observes many leases that end together.
func (r *scaleRun) expire() error {
	end := time.Now().Add(r.expireAfter)
	if err := r.grantExpiring(end); err != nil {
		return err
	}
	if err := r.memory(); err != nil {
		return err
	}
	time.Sleep(time.Until(end) - time.Second)
	return r.beside("expire", func() (_ int, err error) {
		began, left := time.Now(), int64(r.keys)
		for err == nil && left > 0 && time.Since(began) < expiryObserved {
			time.Sleep(500 * time.Millisecond)
			err = r.call(func(ctx context.Context, kv pb.KVClient, _ pb.LeaseClient) (err error) {
				left, err = keysLeft(ctx, kv)
				return err
			})
		}
		r.note("expire: leases a second", float64(int64(r.keys)-left)/time.Since(began).Seconds())
		return 0, err
	})
}
