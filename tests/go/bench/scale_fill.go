package main

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// batchFill puts keys [0, n) in order, in transactions, shared by all clients. The second half of each value is random.
type batchFill struct {
	// op is a transaction with one put. Several in a row are one transaction, as protobuf appends repeated fields.
	op      *template
	own     []byte
	body    []byte
	n, puts int
	counter *atomic.Int64
}

func (f *batchFill) next(rnd *rand.Rand) (string, []byte) {
	first := int(f.counter.Add(int64(f.puts))) - f.puts
	f.body = f.body[:0]
	for n := first; n < min(first+f.puts, f.n); n++ {
		var word uint64
		for i := range f.own {
			if i%8 == 0 {
				word = rnd.Uint64()
			}
			f.own[i] = byte(word >> (i % 8 * 8))
		}
		f.body = append(f.body, f.op.with(n)...)
	}
	return pathTxn, f.body
}

func (f *batchFill) done(int) {}

// fillHalfRandom puts keys [0, n) with values of which half is their own.
func fillHalfRandom(addr string, n, size int, lease int64) error {
	var counter atomic.Int64
	// The load generator sends a request as one HTTP/2 frame. 100 is below the default --max-txn-ops.
	const frameBytes, putOverhead = 16<<10 - 5, 40
	puts := min(max(frameBytes/(size+putOverhead), 1), 100)
	l := load{addr: addr, clients: 64, duration: 24 * time.Hour, count: int64((n + puts - 1) / puts), make: func(int) operation {
		put := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key(marker), Value: value(size), Lease: lease}}
		op := newTemplate(&pb.TxnRequest{Success: []*pb.RequestOp{{Request: put}}})
		end := len(op.body)
		if lease != 0 {
			// The tag and the one byte of scaleLease follow the value.
			end -= 2
		}
		return &batchFill{op: op, own: op.body[end-size/2 : end], n: n, puts: puts, counter: &counter}
	}}
	return succeeded(&l)
}

// succeeded runs a load, and fails if one of its requests does.
func succeeded(l *load) error {
	res, err := l.run()
	if err == nil && res.errors > 0 {
		err = fmt.Errorf("%d requests failed, the first with %s", res.errors, res.first)
	}
	return err
}
