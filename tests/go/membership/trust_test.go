package membership

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const (
	secret = "the-secret-of-this-test"
	token  = "--auto-membership-token=" + secret
)

// staysOut starts an empty member with wrong credentials. It must neither join nor evict its namesake.
func (w *world) staysOut(m *h.Member, flags []string, reason ...string) {
	w.t.Helper()
	w.wipe(m)
	w.startWith(m, flags...)
	w.waits(m, reason...)
	w.keepWaiting(m)
	w.lists(w.listed[0], ids(w.listed...)...)
}

func TestAJoinNeedsTheToken(t *testing.T) {
	w, m := threeMembers(t, token)
	w.stop(m[2])
	w.startWith(m[2], token+"-not")
	w.doctorFinds("warning", "--auto-membership-token of m3 differs")
	w.staysOut(m[2], []string{token + "-not"}, "--auto-membership-token")
	w.staysOut(m[2], []string{"--auto-membership-token="}, "--auto-membership-token")
	w.replaceDisk(m[2], m...)
	w.checkHistory(m...)
	for _, member := range m {
		for path, content := range files(member.Dir) {
			if strings.Contains(string(content), secret) {
				t.Errorf("%s has the token", path)
			}
		}
	}
}

// The token is overwritten in the arguments of the process, which a restart in place must not reuse.
func TestARestartInPlaceKeepsTheToken(t *testing.T) {
	w, m := threeMembers(t, token)
	w.remove(m[1], m[0])
	w.waits(m[1], "resize")
	w.resize(m...)
	w.checkHistory(m...)
	if !strings.Contains(wholeLog(m[1]), "restarting in place") {
		t.Error("the removed member has not restarted in place")
	}
}

func TestAJoinNeedsACertificateOfTheCA(t *testing.T) {
	t.Parallel()
	w, m := newSecureWorld(t, h.NewAuthority(t, "ca").Issue(t, "member"), 3)
	w.start(m...)
	w.settle(m...)
	other := h.NewAuthority(t, "other").Issue(t, "member")
	w.staysOut(m[2], []string{"--peer-cert-file=" + other.CertFile, "--peer-key-file=" + other.KeyFile})
	w.replaceDisk(m[2], m...)
	w.checkHistory(m...)
}

func TestAClientsCertificateTakesNoNameAtAnUnlistedURL(t *testing.T) {
	t.Parallel()
	ca := h.NewAuthority(t, "ca")
	w, m := newSecureWorld(t, ca.Issue(t, "member"), 3)
	w.start(m...)
	w.settle(m...)
	kill(m[2])
	intruder := w.host()
	intruder.Name = m[2].Name
	w.startWith(intruder, append(ca.Issue(t, "client").Flags("peer-"), h.InitialCluster(m[0], m[1], intruder))...)
	w.waits(intruder, "must also list or discover that URL")
	w.keepWaiting(intruder)
	w.lists(m[0], ids(m...)...)
	kill(intruder)
	w.replaceDisk(m[2], m...)

	// The running members do not list the new name.
	added := w.host()
	w.listed = append(w.listed, added)
	w.start(added)
	w.waits(added, "rusdctl resize")
	w.resize(w.listed...)
	w.checkHistory(w.listed...)
}

func TestWithoutCredentialsOnlyLoopbackWorks(t *testing.T) {
	namespace.Run(t, syscall.CLONE_NEWNET, func(t *testing.T) {
		namespace.IP(t, "link set lo up")
		namespace.IP(t, "address add 10.0.1.1/32 dev lo")
		w, m := newSecureWorld(t, nil, 1)
		w.startWith(m[0], "--listen-peer-urls=http://0.0.0.0:2380")
		w.exits(m[0], "--auto-membership-token")
		m[0].PeerURL = "https://10.0.1.1:2380"
		w.startWith(m[0], "--peer-auto-tls")
		w.exits(m[0], "--auto-membership-token")
		m[0].PeerURL = "http://10.0.1.1:2380"
		for _, weak := range []string{"", "short"} {
			w.startWith(m[0], "--auto-membership-token="+weak)
			w.exits(m[0], "--auto-membership-token")
		}
		w.startWith(m[0], token)
		w.settle(m...)
	})
}

func TestWithAuthMembersNeedNoUserAndOnlyRootResizes(t *testing.T) {
	t.Parallel()
	ca := h.NewAuthority(t, "ca")
	w, m := newSecureWorld(t, ca.Issue(t, "root"), 3, ca.Issue(t, "peer").Flags("peer-")...)
	w.start(m...)
	w.settle(m...)
	w.await(func() error {
		ctx, auth := w.within(10*time.Second), pb.NewAuthClient(m[0].Conn)
		_, err := auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "reader", Password: "secret"})
		// These fail if an earlier attempt has made them. The last call proves all.
		auth.UserAdd(ctx, &pb.AuthUserAddRequest{Name: "root", Password: "secret"})
		auth.RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: "root"})
		auth.UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
		_, enabling := auth.AuthEnable(ctx, &pb.AuthEnableRequest{})
		return errors.Join(unless(err, "already exists"), enabling)
	})
	w.replaceDisk(m[0], m...)
	w.fails(w.rusdctlAs(ca.Issue(t, "reader"), "resize", "1"), "permission denied")
	w.unchanged(m...)
	w.resize(m[0])
	w.resize(m...)
	w.checkHistory(m...)
}
