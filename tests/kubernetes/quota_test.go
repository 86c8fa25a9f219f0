package kubernetes

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"rusd/tests/harness"
)

func TestAFloodOfEventsAtItsQuotaLeavesLeasesAndPodsWorking(t *testing.T) {
	t.Parallel()
	insist(t, func() {
		const writers, maxBytes, messageBytes = 8, 1_000_000, 1_000
		p := startPlane(t, rusd, 1)
		s, files := p.newScope(), p.store.files
		rusdctl := func(args ...string) string {
			return run(harness.RusdctlBin(), append(args, "--endpoints", p.store.members[0].clientURL(),
				"--command-timeout=1m", "--cacert", files.TrustedCAFile, "--cert", files.CertFile, "--key", files.KeyFile)...)
		}
		rusdctl("quota", "set", "/registry/events/", "--max-bytes", fmt.Sprint(maxBytes))

		events := s.all("v1", "Event")
		event := fmt.Sprintf("involvedObject: {kind: Pod, namespace: %s, name: noisy}, message: %s",
			s.namespace, strings.Repeat("x", messageBytes))
		var rejected atomic.Int64
		var flood sync.WaitGroup
		ctx, stop := context.WithCancel(context.Background())
		defer flood.Wait()
		defer stop()
		for writer := range writers {
			flood.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					_, err := events.tryCreate(fmt.Sprintf("flood-%d-%d", writer, n), event)
					if err != nil && strings.Contains(err.Error(), `quota exceeded for prefix "/registry/events/"`) {
						rejected.Add(1)
					}
				}
			})
		}
		awaitRejections := func() {
			before := rejected.Load()
			eventually(func() { expect(rejected.Load() > before+writers, "no event is rejected") })
		}

		awaitRejections()
		s.awaitRenewal("kube-node-lease", "node-0")
		s.deploy(3)
		s.roll("next")
		awaitRejections()
		stop()
		flood.Wait()

		var quotas []struct{ Bytes, Exceeded int64 }
		ok(json.Unmarshal([]byte(rusdctl("quota", "list", "-w", "json")), &quotas))
		// Each write in flight can overshoot: those of the flood, and a few of the controllers.
		expect(quotas[0].Bytes <= maxBytes+4*writers*2*messageBytes, "the events have %d bytes", quotas[0].Bytes)
		expect(quotas[0].Exceeded >= rejected.Load(), "%d of %d rejections are counted", quotas[0].Exceeded, rejected.Load())
		equal(len(must(p.store.client.AlarmList(soon())).Alarms), 0)

		// Deletes pass however far the prefix is over its quota.
		rusdctl("quota", "set", "/registry/events/", "--max-bytes", "1")
		events.remove(events.items()[0].GetName())
		rusdctl("quota", "delete", "/registry/events/")
		events.create("after", event)
	})
}
