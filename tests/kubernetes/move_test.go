package kubernetes

import (
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	core "k8s.io/api/core/v1"

	"rusd/tests/harness"
)

// A control plane moves to rusd by another image and one variable in each manifest.
// It goes back by the old manifest, with `rusdutl revert` as an init container.
func TestMoveInPlace(t *testing.T) {
	t.Parallel()
	insist(t, func() {
		root := t.TempDir()
		run(shipped("../rootfs.sh"), filepath.Dir(rusd.server), harness.EtcdctlBin(), root)
		inImage := func(program string) string { return filepath.Join(root, "usr/local/bin", program) }
		p := startPlane(t, etcd, 3, checkFlags(t)...)
		app := p.newScope()
		app.deploy(3)
		for _, to := range []product{rusd, etcd} {
			traffic := p.newScope().underLoad(func(*traffic) {
				for _, m := range p.store.members {
					id, manifest, program := p.store.status(m).Header.MemberId, m.Container, etcd.server
					m.end(syscall.SIGTERM)
					if to == rusd {
						adopt := core.EnvVar{Name: "RUSD_ADOPT_ETCD_DATA", Value: "true"}
						manifest.Env, program = append(slices.Clone(manifest.Env), adopt), inImage(manifest.Command[0])
					} else {
						manifest.Env = manifest.Env[:len(manifest.Env)-1]
						run(inImage("rusdutl"), "revert", "--data-dir", m.dataDir())
					}
					m.product, m.pod = to, startPod(t, manifest, program, "")
					m.awaitProbes()
					eventually(func() { equal(p.store.status(m).Header.MemberId, id) })
					app.roll(to.name + "-" + m.name())
					p.store.agree()
					p.store.awaitAgreement()
				}
			})
			t.Logf("to %s: %v", to.name, traffic)
		}
	})
}

// A control plane goes from three etcd to three rusd and back, member by member,
// while clients write and watch, and a deployment is rolled out after each step.
func TestMoveWhileServing(t *testing.T) {
	t.Parallel()
	insist(t, func() {
		p := startPlane(t, etcd, 3, checkFlags(t)...)
		// More entries than the log keeps: as in any cluster of some age, who joins gets a snapshot.
		parallel(11_000, 200, func(int) { eventually(func() { must(p.store.client.Put(soon(), "age", "")) }) })
		p.store.compact()
		app := p.newScope()
		app.deploy(3)
		for _, to := range []product{rusd, etcd} {
			traffic := p.newScope().underLoad(func(*traffic) {
				for _, m := range p.store.members {
					p.store.replace(m, to)
					app.roll(to.name + "-" + m.name())
					p.store.agree()
					expect(strings.Contains(m.output(), "applied snapshot"), "%s has joined by the log", m.name())
				}
			})
			t.Logf("to %s: %v", to.name, traffic)
		}
	})
}

// The only member of a control plane is exchanged by a snapshot, there and back.
func TestMoveBySnapshot(t *testing.T) {
	t.Parallel()
	insist(t, func() {
		p := startPlane(t, etcd, 1, checkFlags(t)...)
		app := p.newScope()
		app.deploy(3)
		for _, to := range []product{rusd, etcd} {
			p.newScope().restoreAs(to)
			app.roll(to.name)
		}
	})
}
