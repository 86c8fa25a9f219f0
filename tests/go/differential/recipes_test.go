package differential

import (
	"context"
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"rusd/tests/harness"
)

// contest is one side on which callers wait for each other under the name "n", on the leases 1 to 5.
type contest struct {
	*runner
	ctx    context.Context
	client *clientv3.Client
	log    *transcript
	queue  clientv3.WatchChan
}

// contests compares what f does, over gRPC and over the gateway.
func contests(t *testing.T, f func(c *contest) error) {
	for _, transport := range []string{"grpc", "gateway"} {
		t.Run(transport, func(t *testing.T) {
			both(t, func(ctx context.Context, side *harness.Side, client *clientv3.Client, l *transcript) error {
				if transport == "gateway" {
					if err := side.UseGateway(); err != nil {
						return err
					}
				}
				c := &contest{newRunner(side), ctx, client, l, client.Watch(ctx, "n/", clientv3.WithPrefix(), clientv3.WithRev(1))}
				for lease := range 5 {
					c.step(fmt.Sprintf("grant %d 600", lease+1))
				}
				if err := f(c); err != nil {
					return err
				}
				return ctx.Err()
			})
		})
	}
}

func (c *contest) step(text string) { c.log.add("%s: %s", text, c.run(Step{Text: text})) }

// moved waits for the next change of the queue.
func (c *contest) moved() {
	for _, event := range (<-c.queue).Events {
		c.log.add("%s %s at %d", event.Type, event.Kv.Key, event.Kv.ModRevision)
	}
}

// change is a step that changes the queue.
func (c *contest) change(text string) {
	c.step(text)
	c.moved()
}

// enter returns when the caller stands in the queue.
func (c *contest) enter(ctx context.Context, rpc string, lease int) <-chan string {
	answer := make(chan string, 1)
	go func() {
		out, _, err := c.call(ctx, rpc, fmt.Sprintf(`name:"n" lease:%d`, lease))
		answer <- fmt.Sprintln(out, err)
	}()
	c.moved()
	return answer
}

// abandon enters the queue and goes away.
func (c *contest) abandon(rpc string, lease int) {
	ctx, leave := context.WithCancel(c.ctx)
	c.enter(ctx, rpc, lease)
	// etcd forgets a key whose caller leaves before the write is answered: let another write pass.
	c.step("put other 1")
	leave()
	c.moved()
}

func TestWaitersGetTheLockInTurn_X01(t *testing.T) {
	contests(t, func(c *contest) error {
		c.change(`Lock name:"n" lease:5`)
		second := c.enter(c.ctx, "Lock", 4)
		expired := c.enter(c.ctx, "Lock", 3)
		c.abandon("Lock", 2)
		last := c.enter(c.ctx, "Lock", 1)
		c.change("revoke 3")
		// The revision in an answer shows that it came no earlier than the release.
		c.change(`Unlock key:"n/5"`)
		c.log.add("%s", <-second)
		c.change("revoke 4")
		c.log.add("%s%s", <-expired, <-last)
		return nil
	})
}

func TestALockWithoutALeaseExcludesTheMutexOfTheClient_X01(t *testing.T) {
	contests(t, func(c *contest) error {
		lock, err := lockpb.NewLockClient(c.side.Conn).Lock(c.ctx, &lockpb.LockRequest{Name: []byte("n")})
		if err != nil {
			return err
		}
		var lease clientv3.LeaseID
		fmt.Sscanf(string(lock.Key), "n/%x", &lease)
		left, err := c.client.TimeToLive(c.ctx, lease)
		if err != nil {
			return err
		}
		session, err := concurrency.NewSession(c.client)
		if err != nil {
			return err
		}
		c.log.add("for %d s: %v", left.GrantedTTL, concurrency.NewMutex(session, "n").TryLock(c.ctx))
		return session.Close()
	})
}

func TestAnObserverSeesEachLeader_X03_X04(t *testing.T) {
	contests(t, func(c *contest) error {
		c.change(`Campaign name:"n" lease:1 value:"first"`)
		observer, err := electionpb.NewElectionClient(c.side.Conn).Observe(c.ctx, &electionpb.LeaderRequest{Name: []byte("n")})
		if err != nil {
			return err
		}
		observe := func() {
			leader, err := observer.Recv()
			c.log.add("%s %v", c.side.Renderer.Render(leader), err)
		}
		observe()
		c.abandon("Campaign", 2)
		next := c.enter(c.ctx, "Campaign", 3)
		c.change(`Proclaim leader{key:"n/1" rev:2 lease:1} value:"again"`)
		observe()
		c.log.add("elected too early: %d", len(next))
		c.change(`Resign leader{key:"n/1" rev:2 lease:1}`)
		observe()
		c.log.add("%s", <-next)
		c.change("revoke 3")
		c.change(`Campaign name:"n" lease:4 value:"after none"`)
		observe()
		return nil
	})
}

// Here the two differ on purpose.
func TestACandidateWhoseLeaseEndedDoesNotWin_X03(t *testing.T) {
	contests(t, func(c *contest) error {
		c.change(`Campaign name:"n" lease:1`)
		expired := c.enter(c.ctx, "Campaign", 2)
		c.change("revoke 2")
		c.change("revoke 1")
		want := "election: not leader"
		if c.side.Label == "etcd" || harness.SelfCheck() {
			want = `key:"n/2"`
		}
		if got := <-expired; !strings.Contains(got, want) {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

// The two differ on purpose: rusd puts an adopted key again, so that a late clean-up spares it.
func TestASecondCallAdoptsTheKeyOfItsLease(t *testing.T) {
	for _, call := range []string{`Lock name:"n" lease:1`, `Campaign name:"n" lease:1 value:"v"`} {
		t.Run(strings.Fields(call)[0], func(t *testing.T) {
			contests(t, func(c *contest) error {
				c.change(`Campaign name:"n" lease:1 value:"v"`)
				if got := c.run(Step{Text: call}); !strings.Contains(got, `key:"n/1"`) {
					return fmt.Errorf("the second call: %s", got)
				}
				queue, err := c.client.Get(c.ctx, "n/", clientv3.WithPrefix())
				if err != nil {
					return err
				}
				for _, kv := range queue.Kvs {
					c.log.add("%s=%s on lease %d since %d", kv.Key, kv.Value, kv.Lease, kv.CreateRevision)
				}
				want := int64(3)
				if c.side.Label == "etcd" || harness.SelfCheck() {
					want = 2
				}
				if queue.Header.Revision != want {
					return fmt.Errorf("revision %d, want %d", queue.Header.Revision, want)
				}
				return nil
			})
		})
	}
}
