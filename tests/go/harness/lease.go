package harness

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// LeaseLifetime grants a lease, and waits for its end. The result is from before the grant until after the end, so a
// slow machine only makes it longer.
func LeaseLifetime(ctx context.Context, conn *grpc.ClientConn, ttlSeconds int64) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	leases, began := pb.NewLeaseClient(conn), time.Now()
	granted, err := leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: ttlSeconds})
	for ; err == nil; time.Sleep(50 * time.Millisecond) {
		var found *pb.LeaseTimeToLiveResponse
		// An unknown lease has no granted TTL.
		if found, err = leases.LeaseTimeToLive(ctx, &pb.LeaseTimeToLiveRequest{ID: granted.ID}); err == nil && found.GrantedTTL == 0 {
			return time.Since(began), nil
		}
	}
	return 0, err
}
