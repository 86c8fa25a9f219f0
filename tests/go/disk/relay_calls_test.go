package disk

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	electionpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	reflection "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/known/emptypb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// staysLocal has the calls that a relaying member answers itself, even without a peer.
var staysLocal = strings.Fields(`Health/Check Health/List Health/Watch Maintenance/Status Maintenance/Hash
	Maintenance/HashKV Maintenance/Defragment Maintenance/MoveLeader Cluster/MemberList Backup/Now Diagnosis/Examine
	Insight/Metrics Insight/Doctor Membership/Status Usage/Activity Usage/Clients Usage/Connections Usage/Disconnect`)

var hasPassword = strings.Fields("Auth/Authenticate Auth/UserAdd Auth/UserChangePassword")

// shortName drops the package from the path of a call.
func shortName(path string) string { return path[strings.LastIndex(path, ".")+1:] }

// allCalls asks the member for the paths of its calls, so that a new one is tested too.
func (c trio) allCalls() (paths []string) {
	stream := h.Need(reflection.NewServerReflectionClient(c.leader.Conn).ServerReflectionInfo(c.ctx))(c.t)
	ask := func(request *reflection.ServerReflectionRequest) *reflection.ServerReflectionResponse {
		h.Check(c.t, stream.Send(request))
		return h.Need(stream.Recv())(c.t)
	}
	list := ask(&reflection.ServerReflectionRequest{MessageRequest: &reflection.ServerReflectionRequest_ListServices{}})
	for _, service := range list.GetListServicesResponse().GetService() {
		if strings.HasPrefix(service.Name, "grpc.reflection.") {
			continue
		}
		symbol := &reflection.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: service.Name}
		var file descriptorpb.FileDescriptorProto
		found := ask(&reflection.ServerReflectionRequest{MessageRequest: symbol}).GetFileDescriptorResponse()
		h.Check(c.t, proto.Unmarshal(found.GetFileDescriptorProto()[0], &file))
		for _, declared := range file.Service {
			for _, method := range declared.Method {
				if file.GetPackage()+"."+declared.GetName() == service.Name {
					paths = append(paths, "/"+service.Name+"/"+method.GetName())
				}
			}
		}
	}
	if err := stream.CloseSend(); err != nil || len(paths) < 60 {
		c.t.Fatalf("%d calls were found: %v", len(paths), err)
	}
	return paths
}

// requestOf has the same outcome however often it is sent. unique makes a lock or an election a new one.
func requestOf(call string, unique []byte) any {
	key := []byte("k")
	switch call {
	case "KV/Range", "KV/RangeStream":
		return &pb.RangeRequest{Key: key, Serializable: true}
	case "KV/Put", "KV/DeleteRange":
		// Both have the key in field 1.
		return &pb.PutRequest{Key: key}
	case "KV/Compact":
		return &pb.CompactionRequest{Revision: 1 << 40}
	case "Watch/Watch":
		return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}}
	case "Auth/Authenticate":
		return &pb.AuthenticateRequest{Name: "root", Password: "root"}
	case "Lock/Lock", "Election/Campaign":
		return &lockpb.LockRequest{Name: unique}
	case "Election/Leader", "Election/Observe":
		return &electionpb.LeaderRequest{Name: []byte("elected")}
	}
	return &emptypb.Empty{}
}

// outcome describes the first response to a call: its status, or why a watch was refused.
func outcome(ctx context.Context, conn *grpc.ClientConn, path string, request any) string {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, path)
	if err != nil {
		return err.Error()
	}
	// RecvMsg has the reason if this fails.
	_ = stream.SendMsg(request)
	var watch pb.WatchResponse
	var response any = &emptypb.Empty{}
	if shortName(path) == "Watch/Watch" {
		response = &watch
	}
	switch err := stream.RecvMsg(response); {
	case err == io.EOF:
		return "no response"
	case err != nil && strings.Contains(err.Error(), refusal):
		return refusal
	case err != nil:
		return fmt.Sprint(status.Code(err), " ", status.Convert(err).Message())
	}
	return "OK " + watch.CancelReason
}

// comparison makes each call at the full member and at a healthy follower.
type comparison struct {
	trio
	calls   []string
	made    int
	hasAuth bool
	// What a tunnel does not carry.
	lacksTLS, lacksName bool
}

// login also makes the healthy follower apply all earlier changes, which a serializable call must find.
func (c *comparison) login(hasToken bool) context.Context {
	if !c.hasAuth {
		h.Check(c.t, c.Members[2].CatchUp(c.leader))
	} else if root := c.logIn(c.Members[2].Conn, "root"); hasToken {
		return root
	}
	return c.ctx
}

func (c *comparison) run(isRelaying, hasToken bool) {
	ctx := c.login(hasToken)
	for _, path := range c.calls {
		call := shortName(path)
		at := func(m *h.Member) string {
			c.made++
			result := outcome(ctx, m.Conn, path, requestOf(call, fmt.Append(nil, "unique", c.made)))
			if call == "Auth/AuthDisable" && c.hasAuth && result == "OK " {
				h.Need(pb.NewAuthClient(c.leader.Conn).AuthEnable(c.ctx, &pb.AuthEnableRequest{}))(c.t)
				ctx = c.login(hasToken)
			}
			if call == "Session/End" {
				ctx = c.login(hasToken)
			}
			return result
		}
		wanted, got := at(c.Members[2]), at(c.full)
		hidesUser := c.lacksName && c.hasAuth && !hasToken && call != "Maintenance/Status"
		switch {
		case got == wanted:
		case isRelaying && got == refusal && (hidesUser || c.lacksTLS && slices.Contains(hasPassword, call)):
		case isRelaying && call == "Maintenance/Defragment" && wanted == "OK " && strings.Contains(got, "free"):
		default:
			c.t.Errorf("%s (relaying %t, auth %t, token %t): %q, and at a healthy member %q",
				call, isRelaying, c.hasAuth, hasToken, got, wanted)
		}
	}
}

func (c *comparison) throughEachState() {
	c.calls = c.allCalls()
	campaign := &electionpb.CampaignRequest{Name: []byte("elected")}
	campaign.Lease = h.Need(pb.NewLeaseClient(c.leader.Conn).LeaseGrant(c.ctx, &pb.LeaseGrantRequest{TTL: 3600}))(c.t).ID
	h.Need(electionpb.NewElectionClient(c.leader.Conn).Campaign(c.ctx, campaign))(c.t)
	c.fill()
	c.run(true, false)
	// The full member does not learn of this.
	c.enableAuth()
	c.hasAuth = true
	c.run(true, false)
	c.run(true, true)
	c.free()
	c.run(false, true)

	root := c.logIn(c.full.Conn, "root")
	c.fill()
	c.Members[1].Kill()
	c.Members[2].Kill()
	for _, path := range c.calls {
		call := shortName(path)
		if got := outcome(root, c.full.Conn, path, requestOf(call, nil)); (got == refusal) == slices.Contains(staysLocal, call) {
			c.t.Errorf("%s without a peer: %q", call, got)
		}
	}
}

func TestRelayGivesEachCallAHealthyMembersResultOrAListedRefusal(t *testing.T) {
	for name, setup := range map[string]func(*testing.T, *h.Certificate) comparison{
		"no TLS": func(t *testing.T, _ *h.Certificate) comparison {
			return comparison{trio: startTrio(t, nil, nil)}
		},
		"TLS for clients": func(t *testing.T, ca *h.Certificate) comparison {
			return comparison{trio: startTrio(t, ca.Issue(t, "root"), nil, "--client-cert-auth=false"), lacksTLS: true}
		},
		"certificates for clients": func(t *testing.T, ca *h.Certificate) comparison {
			return comparison{trio: startTrio(t, ca.Issue(t, "root"), nil), lacksTLS: true, lacksName: true}
		},
		"certificates for all": func(t *testing.T, ca *h.Certificate) comparison {
			return comparison{trio: startTrio(t, ca.Issue(t, "root"), ca.Issue(t, "peer"))}
		},
	} {
		t.Run(name, func(t *testing.T) {
			namespace.Run(t, 0, func(t *testing.T) {
				c := setup(t, h.NewAuthority(t, "ca"))
				c.throughEachState()
			})
		})
	}
}
