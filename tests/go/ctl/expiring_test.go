package ctl

import (
	"fmt"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	h "rusd/tests/harness"
)

// lease returns a key's lease and the seconds that it was granted for, or zeros.
func (c tenants) lease(key string) (clientv3.LeaseID, int64) {
	id := clientv3.LeaseID(h.Must(c.Client.Get(c.Ctx, key)).Kvs[0].Lease)
	return id, h.Must(c.Client.TimeToLive(c.Ctx, id)).GrantedTTL
}

func TestImportGivesKeysNewLeasesWithTheirRemainingTime(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		c.set("/a/0=plain", "/a/2=plain", "/a/6=plain")
		shared, own, gone := h.Must(c.Client.Grant(c.Ctx, 3600)).ID, h.Must(c.Client.Grant(c.Ctx, 7200)).ID, h.Must(c.Client.Grant(c.Ctx, 600)).ID
		for key, id := range map[string]clientv3.LeaseID{"/a/1": shared, "/a/3": own, "/a/4": shared, "/a/5": gone} {
			h.Must(c.Client.Put(c.Ctx, key, "leased", clientv3.WithLease(id)))
		}
		revision := c.revision()
		h.Must(c.Client.Revoke(c.Ctx, gone))
		h.Check(c.t, h.Until(h.Patience, func() error {
			if ttl := h.Must(c.Client.TimeToLive(c.Ctx, own)).TTL; ttl >= 7200 {
				return fmt.Errorf("%d s remain", ttl)
			}
			return nil
		}))
		c.run(fmt.Sprint("export /a/ --include-leased -o file --rev=", revision), 0)
		leases := func() string { return fmt.Sprint(len(h.Must(c.Client.Leases(c.Ctx)).Leases)) }
		const line = "import file --to-prefix=/b/ --expiring"
		c.run(line+" --dry-run", 0, "6 to create", "3 keys that expire. Skipped 1 keys whose lease has expired")
		same(c.t, "the leases after a dry run", leases(), "2")
		c.run(line, 0, "6 created")
		c.run(line+" -w json", 0, `"equal": 6, "differing": 0, "leased": 1, "expiring": 3`)
		same(c.t, "the leases", leases(), "4")
		first, firstTTL := c.lease("/b/1")
		second, secondTTL := c.lease("/b/3")
		again, _ := c.lease("/b/4")
		none, _ := c.lease("/b/2")
		if first != again || first == shared || second == own || none != 0 || firstTTL/1000 != 3 || secondTTL/1000 != 7 || secondTTL >= 7200 {
			c.t.Fatalf("the leases are %x for %d s, %x for %d s, %x and %x", first, firstTTL, second, secondTTL, again, none)
		}

		// An equal value is not enough: one key would never expire, and the other would.
		c.set("/b/3=leased")
		h.Must(c.Client.Put(c.Ctx, "/b/2", "plain", clientv3.WithLease(first)))
		c.run(line, 1, "skip, exists /b/2 skip, exists /b/3", "--overwrite")
		c.run(line+" --overwrite", 0, "2 overwritten")
		none, _ = c.lease("/b/2")
		if _, ttl := c.lease("/b/3"); none != 0 || ttl != secondTTL {
			c.t.Fatalf("/b/2 has the lease %x, and /b/3 one for %d s", none, ttl)
		}
	})
}

func TestImportChecksTheTimesOfLeasesAndOutlastsAnExpiry(t *testing.T) {
	c := startTenants(t, ofRusd())
	start := exportHeader + `{"key":"/a/1","value":"","lease":"7","ttl":600}` + "\n"
	for fields, part := range map[string]string{
		`"lease":"8"`:                  `line 3: the key has a lease but no "ttl"`,
		`"ttl":5`:                      `line 3: "ttl" needs a "lease"`,
		`"lease":"8","ttl":-1`:         "line 3: the ttl -1 is not between",
		`"lease":"8","ttl":9000000001`: "line 3: the ttl 9000000001 is not between",
		`"lease":"7","ttl":5`:          "line 3: an earlier line gives this lease the ttl 600",
	} {
		c.save("file", start+`{"key":"/a/2","value":"",`+fields+"}\n"+exportEnd)
		c.run("import file --expiring", 2, part, "No key was written")
	}
	c.run("import file --expiring --include-leased", 2, "cannot be used with")
	c.has()

	c.save("file", start+`{"key":"/a/2","value":"marker"}`+"\n"+exportEnd)
	endpoint, held := c.holdAt("marker")
	j, proceed := c.background("import file --expiring"+endpoint), <-held
	h.Must(c.Client.Revoke(c.Ctx, h.Must(c.Client.Leases(c.Ctx)).Leases[0].ID))
	proceed(true)
	h.Check(t, lacks(j.ends(0, ""), "Skipped 1 keys whose lease has expired"))
	c.has("/a/2=marker")
	stored := h.Root() + "/tests/compatibility/releases/export-1/tenant.jsonl"
	c.run("import --expiring --to-prefix=/b/ "+stored, 0, "5 created", "1 keys that expire")
	c.run(`import - --expiring < <("$0" export /a/)`, 0, "omits such keys without --include-leased")
}
