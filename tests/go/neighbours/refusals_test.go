package neighbours

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// PP-43, PP-58, PP-59.
func TestAMemberThatDoesNotFitEndsAndSaysWhy_O02(t *testing.T) {
	t.Parallel()
	for title, c := range map[string]struct {
		founder, joiner h.Options
		reason          []string
	}{
		"etcd 3.4":         {older("3.4"), rusd(), []string{"is etcd 3.4.", "3.5.21 or a later"}},
		"the gate is off":  {etcd(), rusd("--feature-gates=MixedCluster=false"), []string{"MixedCluster is off"}},
		"a newer cluster":  {etcd(), rusd("--report-version=3.6.14"), []string{"version is 3.7.0, and --report-version"}},
		"election timeout": {etcd("--election-timeout=4000"), rusd(), []string{"2 here, 6 there", "--election-timeout"}},
		"3.4 joins rusd":   {rusd(), older("3.4"), []string{"incompatible with current running cluster"}},
	} {
		t.Run(title, func(t *testing.T) {
			if _, err := os.Stat(h.EtcdBin() + "-3.4"); err != nil && strings.Contains(title, "3.4") {
				t.Skip("this system has no package of etcd 3.4")
			}
			s := found(t, c.founder)
			s.ends(s.launch(c.joiner), c.reason...)
			s.put("the cluster", "goes on")
		})
	}
}

func TestAMemberThatWasRemovedWhileItWasAwayEnds_C03(t *testing.T) {
	t.Parallel()
	for title, kinds := range map[string][2]h.Options{"rusd": {etcd(), rusd()}, "etcd": {rusd(), etcd()}} {
		t.Run(title, func(t *testing.T) {
			s := found(t, kinds[0])
			m := s.join(kinds[1])
			m.Kill()
			call(s, pb.NewClusterClient(s.leader.Conn).MemberRemove, &pb.MemberRemoveRequest{ID: m.ID})
			h.Check(t, m.Relaunch())
			s.ends(m, "permanently removed")
			s.put("the cluster", "goes on")
		})
	}
}

// PP-50: the first rusd turns down a learner that etcd takes.
func TestNoSecondRusdJoinsWhileTheFirstDiffers(t *testing.T) {
	s := found(t, etcd("--max-learners=2"))
	first := s.join(rusd())
	s.agrees(first)
	s.ends(s.launch(rusd("--max-learners=2")), "must not outnumber", "members: DIFFERENT", "--max-learners")
	first.Kill()
	h.Check(t, first.Relaunch())
	s.ends(first, "differs from its leader", "--max-learners")
}

func TestBesideEtcdThereIsOneLearnerAtATime_C01(t *testing.T) {
	s := found(t, rusd("--max-learners=3"))
	guest := s.join(etcd())
	request := &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:1"}, IsLearner: true}
	_, err := try(s, pb.NewClusterClient(s.leader.Conn).MemberAdd, request)
	s.mustSay(fmt.Sprint(err), "too many learner")
	h.Check(t, s.Remove(guest, s.leader))
	s.addLearner("http://127.0.0.1:1")
	s.addLearner("http://127.0.0.1:2")
}

// tamper changes bytes in the backend of an etcd, which has no checksums.
func (s *street) tamper(m *h.Member, old, new string) {
	h.Check(s, m.Terminate(h.Patience))
	path := filepath.Join(m.DataDir(), "member", "snap", "db")
	changed := bytes.ReplaceAll(h.Need(os.ReadFile(path))(s), []byte(old), []byte(new))
	h.Check(s, os.WriteFile(path, changed, 0o600))
	h.Check(s, m.Restart())
}

func TestTheCorruptionCheckOfEitherSideFindsTheOther_O07(t *testing.T) {
	t.Parallel()
	const check = "--corrupt-check-time=1s"
	for ofEtcd, kinds := range [][2]h.Options{{etcd(check), rusd()}, {rusd(check), etcd()}} {
		t.Run(filepath.Base(kinds[0].Bin)+" leads", func(t *testing.T) {
			s := found(t, kinds[0])
			s.put("key", "the right value")
			learner := s.join(kinds[1])
			s.agrees(s.Members[1-ofEtcd])
			s.tamper(s.Members[ofEtcd], "right value", "wrong value")
			h.Check(t, h.Until(h.Patience, func() error {
				raised, err := try(s, pb.NewMaintenanceClient(s.leader.Conn).Alarm, &pb.AlarmRequest{})
				if len(raised.GetAlarms()) == 0 {
					return errors.Join(err, errors.New("there is no alarm"))
				}
				s.mustSay(raised.String(), "CORRUPT", fmt.Sprint(learner.ID))
				return nil
			}))
		})
	}
}

func TestKeysLeasesAndRolesThatDifferAreNamed_O07(t *testing.T) {
	s := found(t, etcd())
	auth := pb.NewAuthClient(s.leader.Conn)
	call(s, auth.RoleAdd, &pb.AuthRoleAddRequest{Name: "reader"})
	permission := &authpb.Permission{Key: []byte("the right key")}
	call(s, auth.RoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "reader", Perm: permission})
	call(s, pb.NewLeaseClient(s.leader.Conn).LeaseGrant, &pb.LeaseGrantRequest{ID: 1<<42 - 1, TTL: 600})
	s.put("key", "the right value")
	m := s.join(rusd("--compact-hash-check-time=1s"))
	s.agrees(m)
	s.tamper(s.leader, "the right", "the wrong")
	s.tamper(s.leader, "\x08\xff\xff\xff\xff\xff\x7f", "\x08\xff\xff\xff\xff\xff\x7e")
	s.logs(m, "this member's data differs from an etcd member's")
	s.mustSay(s.agreement(m), "409", "keys: DIFFERENT", `the role "reader"`, "no lease 000003ffffffffff", "members: same")
	m.Kill()
	h.Check(t, m.Relaunch())
	s.ends(m, "differs from its leader")
}

func TestAuthIsComparedAsTheUserThatIsGiven_A04(t *testing.T) {
	s := found(t, etcd("--max-learners=3"))
	key := filepath.Join(t.TempDir(), "key")
	h.Check(t, os.WriteFile(key, bytes.Repeat([]byte("k"), 32), 0o600))
	s.Flags = append(s.Flags, "--max-learners=3")
	equal, nobody := s.join(rusd(asRoot...)), s.join(rusd())
	signing := s.join(rusd(asRoot[0], asRoot[1], "--auth-token=jwt,sign-method=HS256,priv-key="+key))
	s.enableAuth()
	s.agrees(equal)
	question := h.Need(http.NewRequest("GET", nobody.PeerURL+"/rusd/agreement", nil))(t)
	s.mustSay(ask(question), "503", "auth: not known", "--compare-user")
	signing.Kill()
	h.Check(t, signing.Relaunch())
	s.ends(signing, "auth: DIFFERENT", "--auth-token")
}

// PP-17, PP-35.
func TestAPeerWithGarbageAndAClockFarOffIsNamed(t *testing.T) {
	s := found(t, rusd())
	peer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Server-Version", "3.7.1")
		fmt.Fprintf(w, `{"OK":true,"Now":%q}`, time.Now().Add(time.Hour).Format(time.RFC3339Nano))
	}))
	defer peer.Close()
	s.addLearner(peer.URL)
	s.logs(s.leader, "lost TCP streaming connection with remote peer")
	s.logs(s.leader, "prober found high clock drift")
	s.put("the cluster", "goes on")
}

func TestAuthIsNotComparedWithWhoeverAnswers(t *testing.T) {
	other := h.Need(h.Start(etcd()))(t)
	t.Cleanup(other.Close)
	s := found(t, etcd("--advertise-client-urls="+other.ClientURL))
	call(s, pb.NewAuthClient(s.leader.Conn).RoleAdd, &pb.AuthRoleAddRequest{Name: "reader"})
	question := h.Need(http.NewRequest("GET", s.join(rusd()).PeerURL+"/rusd/agreement", nil))(t)
	s.mustSay(ask(question), "503", "answers at its --advertise-client-urls")
}
