package differential

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/status"

	"rusd/tests/harness"
)

// TestG10CompressedMessages sends messages compressed with gzip, of which some
// are small only as long as they are.
func TestG10CompressedMessages(t *testing.T) {
	both(t, func(ctx context.Context, side *harness.Side, _ *clientv3.Client, l *transcript) error {
		conn, err := harness.Dial(side.Server.Addr)
		if err != nil {
			return err
		}
		defer conn.Close()
		kv := pb.NewKVClient(conn)
		for _, size := range []int{0, 10, 100_000, 1_500_000, 3_000_000, 200_000_000} {
			value := bytes.Repeat([]byte("a"), size)
			put := &pb.PutRequest{Key: []byte("k"), Value: value}
			_, err := kv.Put(ctx, put, grpc.UseCompressor(gzip.Name), grpc.MaxCallSendMsgSize(1<<30))
			if err != nil {
				l.add("put %d: %v %s", size, status.Code(err), status.Convert(err).Message())
				continue
			}
			got, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k")}, grpc.UseCompressor(gzip.Name))
			if err != nil {
				return err
			}
			l.add("put %d: read back %v", size, bytes.Equal(got.Kvs[0].Value, value))
		}
		return nil
	})
}

// TestG13TimeoutsAndEncodings opens calls with headers that no client library
// sends. They are refused before they do anything.
func TestG13TimeoutsAndEncodings(t *testing.T) {
	cases := [][2]string{}
	for _, value := range []string{"9S", "", "1", "S", "5x", "-1S", "+1S", "1.5S", " 1S", "123456789S", "99999999H", "0n", "00000000H", "1n"} {
		cases = append(cases, [2]string{"grpc-timeout", value})
	}
	for _, value := range []string{"identity", "zstd"} {
		cases = append(cases, [2]string{"grpc-encoding", value})
	}
	both(t, func(ctx context.Context, side *harness.Side, c *clientv3.Client, l *transcript) error {
		for i, header := range cases {
			raw, err := dialRaw(side.Server.Addr)
			if err != nil {
				return err
			}
			key := fmt.Sprintf("header-%d", i)
			if err := raw.call(1, "/etcdserverpb.KV/Put", &pb.PutRequest{Key: []byte(key)}, header); err != nil {
				return err
			}
			outcome := raw.outcome(5 * time.Second)
			raw.Close()
			if header[1] == "1n" {
				// Whether it is over in time is a race; that it is answered is not.
				outcome = fmt.Sprint(outcome == "nothing")
			}
			l.add("%s %q: %s", header[0], header[1], outcome)
			if header[1] == "0n" {
				got, err := c.Get(ctx, key)
				if err != nil {
					return err
				}
				l.add("done nevertheless: %v", got.Count > 0)
			}
		}
		return nil
	})
}
