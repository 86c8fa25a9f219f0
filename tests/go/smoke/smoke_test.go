// Package smoke is the least that a build for another platform must pass.
package smoke

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

func TestAWriteSurvivesAKill(t *testing.T) {
	for _, engine := range []string{"sled", "redb", "store"} {
		t.Run(engine, func(t *testing.T) {
			server := h.Need(h.Start(h.Options{Bin: h.SubjectBin(), Flags: []string{"--storage-engine=" + engine}}))(t)
			defer server.Close()
			client := func() pb.KVClient {
				conn := h.Need(h.Dial(server.Addr))(t)
				t.Cleanup(func() { conn.Close() })
				return pb.NewKVClient(conn)
			}
			h.Need(client().Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: []byte("v")}))(t)
			server.Kill()
			h.Check(t, server.Respawn())
			got := h.Need(client().Range(t.Context(), &pb.RangeRequest{Key: []byte("k")}))(t)
			if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "v" {
				t.Fatalf("after a kill: %v", got)
			}
		})
	}
}
