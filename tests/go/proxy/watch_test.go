package proxy

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	h "rusd/tests/harness"
)

func TestWatchersShareOneWatch_O21(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		proxy := start(t, "grpc-proxy", member.Addr)
		request := prefix("/k/")
		request.StartRevision = member.put("/k/", "")
		// So many that the feed batches events.
		const watchers = 520
		var streams []stream
		for i := range watchers {
			streams = append(streams, proxy.watch())
			h.Check(t, streams[i].Send(creating(request)))
		}
		for _, s := range streams {
			equal(t, s.next().Created, true)
		}
		for range 10 {
			member.put("/k/", "")
		}
		for _, s := range streams {
			s.expect(request.StartRevision, request.StartRevision+10)
		}
		member.awaitSeries("/metrics", watchesOnMember, 1)
		proxy.awaitSeries("/proxy/metrics", "etcd_grpc_proxy_watchers_coalescing_total", watchers-1)
		proxy.conn.Close()
		member.awaitSeries("/metrics", watchesOnMember, 0)
		proxy.awaitSeries("/proxy/metrics", "etcd_grpc_proxy_watchers_coalescing_total", 0)
	})
}

func TestWatchersOfDistinctKeysShareOneStream(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		proxy := start(t, "grpc-proxy", member.Addr, "--max-recv-bytes=10000")
		const keys = 100
		many, large := proxy.watch(), proxy.watch(prefix("/large/"))
		for i := range keys {
			equal(t, many.create(&pb.WatchCreateRequest{Key: fmt.Append(nil, "/k/", i)}), "")
		}
		member.awaitSeries("/metrics", watchesOnMember, keys+1)
		member.awaitSeries("/metrics", "etcd_debugging_mvcc_watch_stream_total", 1)
		// Each watcher has cost one message. The rest is for the periodic checks.
		equal(t, h.Need(h.ScrapeSum(member.ClientURL+"/metrics", "grpc_server_msg_received_total"))(t) < 1.5*keys, true)

		member.put("/large/", strings.Repeat("v", 20_000))
		contains(t, errorOf(large.Recv()), "received message larger than max")
		revision := member.put("/k/42", "")
		response := many.next()
		equal(t, fmt.Sprint(response.WatchId, response.Events[0].Kv.ModRevision), fmt.Sprint(42, revision))
		revision = member.put("other", "")
		await(t, fmt.Sprint(-1, revision), func() any {
			h.Check(t, many.Send(progressRequest))
			response := many.next()
			return fmt.Sprint(response.WatchId, response.Header.Revision)
		})
		proxy.conn.Close()
		member.awaitSeries("/metrics", "etcd_debugging_mvcc_watch_stream_total", 0)
	})
}

func TestProgressFollowsTheEventsOfBusyAndIdleWatches_W16(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		s := start(t, "grpc-proxy", member.Addr).watch()
		const keys = 20
		for i := range keys {
			equal(t, s.create(&pb.WatchCreateRequest{Key: fmt.Append(nil, "/k/", i)}), "")
		}
		seen := member.put("other", "")
		for i := range 3 * keys {
			written := member.put(fmt.Sprint("/k/", i*i%keys), "")
			// An answer to an earlier request may come first. None may pass an event, or follow a later one.
			for progress := int64(0); progress < written; {
				h.Check(t, s.Send(progressRequest))
				response := s.next()
				for ; response.WatchId != -1; response = s.next() {
					seen++
					equal(t, response.Events[0].Kv.ModRevision, seen)
				}
				progress = response.Header.Revision
				equal(t, progress, seen)
			}
		}
	})
}

func TestADeeplyNestedTransactionIsTheClientsError_KVT08(t *testing.T) {
	t.Parallel()
	txn, text := &pb.TxnRequest{}, "{}"
	for range 100 {
		txn = &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: txn}}}}
		text = `{"success":[{"request_txn":` + text + `}]}`
	}
	const refusal = "etcdserver: too many operations in txn request"
	member := startMember(t, h.SubjectBin())
	for _, c := range []client{member, start(t, "grpc-proxy", member.Addr), start(t, "grpc-proxy", member.Addr, "--namespace=n/")} {
		equal(t, fmt.Sprint(errorOf(c.kv().Txn(c.ctx, txn))), "rpc error: code = InvalidArgument desc = "+refusal)
	}
	response := h.Need(http.Post(member.ClientURL+"/v3/kv/txn", "application/json", strings.NewReader(text)))(t)
	defer response.Body.Close()
	contains(t, string(h.Need(io.ReadAll(response.Body))(t)), refusal)
	equal(t, response.StatusCode, http.StatusBadRequest)
}

func TestAStartAtTheCompactedRevisionHasNoPreviousRecord(t *testing.T) {
	t.Parallel()
	member := startMember(t, h.SubjectBin())
	proxy := start(t, "grpc-proxy", member.Addr)
	request := prefix("/k/")
	request.PrevKv = true
	early := proxy.watch(request)
	member.put("/k/", "a")
	request.StartRevision = member.put("/k/", "b")
	early.expect(2, member.put("/k/", "c"))
	// The proxy still holds the record that the compaction removes.
	h.Need(member.kv().Compact(member.ctx, &pb.CompactionRequest{Revision: request.StartRevision}))(t)
	late, previous := proxy.watch(request), []string{}
	for len(previous) < 2 {
		for _, event := range late.next().Events {
			previous = append(previous, string(event.PrevKv.GetValue()))
		}
	}
	equal(t, strings.Join(previous, ","), ",b")
}

func TestALargeRevisionComesWholeOrInFragments(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		proxy := start(t, "grpc-proxy", member.Addr, "--namespace=ns")
		for i := range 5 {
			proxy.put(fmt.Sprint("/k/", i), strings.Repeat("v", 900_000))
		}
		request := prefix("/k/")
		request.PrevKv = true
		whole := proxy.watch(request)
		request.Fragment = true
		pieces := proxy.watch(request)
		h.Need(proxy.kv().DeleteRange(proxy.ctx, &pb.DeleteRangeRequest{Key: request.Key, RangeEnd: request.RangeEnd}))(t)
		equal(t, len(whole.next().Events), 5)
		for _, want := range []string{"/k/0 2 true", "/k/2 2 true", "/k/4 1 false"} {
			piece := pieces.next()
			equal(t, fmt.Sprintf("%s %d %t", piece.Events[0].PrevKv.Key, len(piece.Events), piece.Fragment), want)
		}
	})
}

func TestNoHeaderRunsAheadOfItsEvents_W13(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		proxy := start(t, "grpc-proxy", member.Addr)
		h.WriteBacklog(t, member.ctx, member.conn).CheckHeaders(proxy.conn)
	})
}

func TestASlowWatcherCostsBoundedMemoryAndDelaysNobody(t *testing.T) {
	t.Parallel()
	for _, bin := range h.Size([]string{h.EtcdBin()}, []string{h.EtcdBin(), h.SubjectBin()}) {
		member := startMember(t, bin, "--unsafe-no-fsync")
		proxy := start(t, "grpc-proxy", member.Addr)
		slow, overtaken, quick := proxy.watch(prefix("/k/")), proxy.watch(prefix("/k/")), proxy.watch(prefix("/k/"))
		before, last := h.Anonymous(proxy.Pid()), int64(0)
		for range h.Size(400, 1200) {
			last = member.put("/k/", strings.Repeat("v", 256<<10))
			quick.expect(last, last)
		}
		grown := (h.Anonymous(proxy.Pid()) - before) >> 20
		t.Logf("the proxy grew by %d MiB for %d MiB of events", grown, last/4)
		equal(t, grown < 64, true)
		slow.expect(2, last)
		h.Need(member.kv().Compact(member.ctx, &pb.CompactionRequest{Revision: last}))(t)
		// A watch that the proxy has opened for history may have all events already. It closes when it is idle.
		member.awaitSeries("/metrics", watchesOnMember, 1)
		response := overtaken.next()
		for !response.Canceled {
			response = overtaken.next()
		}
		equal(t, response.CompactRevision, last)
		slow.expect(last+1, member.put("/k/", ""))
	}
}

func TestWhatHappenedWhileTheProxyWasCutOffIsReported(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		link := newLink(t, member.Addr)
		proxy := start(t, "grpc-proxy", link.addr)
		future := prefix("/k/")
		future.StartRevision = 3
		early, late := proxy.watch(prefix("/k/")), proxy.watch(future)
		link.cut("")
		member.put("/k/", "")
		h.Need(member.kv().Compact(member.ctx, &pb.CompactionRequest{Revision: member.put("/k/", "")}))(t)
		link.cut(member.Addr)
		equal(t, early.next().CompactRevision, 3)
		late.expect(3, 3)

		other := startMember(t, bin)
		link.cut(other.Addr)
		contains(t, errorOf(late.Recv()), "Unavailable desc = the cluster was replaced")
		proxy.watch(prefix("/k/")).expect(2, other.put("/k/", ""))
	})
}

func TestASharedWatchGrantsNothing(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin)
		h.Connect(t, member.Server, "").EnableAuth(t)
		admin, link := member.as("root"), newLink(t, member.Addr)
		proxy := start(t, "grpc-proxy", link.addr)
		reader, root := proxy.as("reader"), proxy.as("root")
		// The watch on the cluster has the reader's token.
		revoked, kept := reader.watch(prefix("/k/")), root.watch(prefix("/k/"))
		wider := &pb.WatchCreateRequest{Key: []byte("/k/"), RangeEnd: []byte{0}}
		root.watch(wider)
		member.awaitSeries("/metrics", watchesOnMember, 2)
		contains(t, reader.watch().create(wider), "permission denied")
		contains(t, proxy.watch().create(prefix("/k/")), "user name is empty")
		contains(t, proxy.with("token", "wrong.1").watch().create(prefix("/k/")), "invalid auth token")
		read := &pb.RangeRequest{Key: []byte("/k/"), Serializable: true}
		h.Need(reader.kv().Range(reader.ctx, read))(t)

		h.Need(pb.NewAuthClient(admin.conn).UserRevokeRole(admin.ctx, &pb.AuthUserRevokeRoleRequest{Name: "reader", Role: "reader"}))(t)
		contains(t, reader.watch().create(prefix("/k/")), "permission denied")
		contains(t, reader.watch().create(prefix("/k/unwatched/")), "permission denied")
		contains(t, errorOf(reader.kv().Range(reader.ctx, read)), "permission denied")
		// etcd does not report the revocation, so the watch lasts as long as the connection.
		if bin == h.EtcdBin() {
			contains(t, revoked.create(prefix("/k/")), "permission denied")
			revoked.expect(2, admin.put("/k/", ""))
		} else {
			admin.put("/k/", "")
		}
		link.cut("")
		admin.put("/k/", "")
		link.cut(member.Addr)
		kept.expect(2, 3)
		contains(t, errorOf(revoked.Recv()), "Unavailable desc = the cluster no longer accepts")
		equal(t, get(t, nil, proxy.ClientURL+"/proxy/health"), healthy)
	})
}

// The watch on the cluster has root's token, so no member knows of the reader's watch.
func TestASharedWatchEndsForTheSubscriberThatLosesAccess_W08(t *testing.T) {
	t.Parallel()
	for name, withdraw := range map[string]func(context.Context, *clientv3.Client) error{
		"role": func(ctx context.Context, c *clientv3.Client) error {
			return errorOf(c.UserRevokeRole(ctx, "reader", "reader"))
		},
		"user": func(ctx context.Context, c *clientv3.Client) error { return errorOf(c.UserDelete(ctx, "reader")) },
		"password": func(ctx context.Context, c *clientv3.Client) error {
			return errorOf(c.UserChangePassword(ctx, "reader", "another"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			member := startMember(t, h.SubjectBin())
			proxy := start(t, "grpc-proxy", member.Addr)
			anonymous := proxy.watch(prefix("/k/"))
			h.Connect(t, member.Server, "").EnableAuth(t)
			admin := member.as("root")
			kept := proxy.as("root").watch(prefix("/k/"))
			kept.expect(2, admin.put("/k/", ""))
			contains(t, errorOf(anonymous.Recv()), "Unavailable desc = the cluster no longer accepts")

			front := start(t, "grpc-proxy", proxy.Addr)
			keptInFront := front.as("root").watch(prefix("/k/"))
			revoked := []stream{proxy.as("reader").watch(prefix("/k/")), front.as("reader").watch(prefix("/k/"))}
			h.Check(t, withdraw(member.ctx, h.Connect(t, member.Server, "root").Client))
			revision := admin.put("/k/", "")
			kept.expect(revision, revision)
			keptInFront.expect(revision, revision)
			for _, s := range revoked {
				contains(t, errorOf(s.Recv()), "Unavailable desc = the cluster no longer accepts")
			}
		})
	}
}

// delayingTransactions forwards all calls to a member. It calls delay before it returns the response to a transaction.
func delayingTransactions(t *testing.T, member client, delay func(token string)) string {
	listener := h.Need(net.Listen("tcp", freeAddr()))(t)
	forwarder := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, in grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(in)
		md, _ := metadata.FromIncomingContext(in.Context())
		both := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
		out, err := member.conn.NewStream(metadata.NewOutgoingContext(in.Context(), md), both, method)
		if err != nil {
			return err
		}
		go func() {
			// An empty message keeps the fields that it does not know.
			for request := new(emptypb.Empty); in.RecvMsg(request) == nil && out.SendMsg(request) == nil; {
				request = new(emptypb.Empty)
			}
			out.CloseSend()
		}()
		for err == nil {
			response := new(emptypb.Empty)
			if err = out.RecvMsg(response); err == io.EOF {
				return nil
			} else if err == nil {
				if method == pb.KV_Txn_FullMethodName {
					delay(strings.Join(md["token"], ""))
				}
				err = in.SendMsg(response)
			}
		}
		return err
	}))
	go forwarder.Serve(listener)
	t.Cleanup(forwarder.Stop)
	return listener.Addr().String()
}

// The shared watch resumes, and checks its subscribers, while the answer to a new watcher's check is on its way.
func TestACheckFromBeforeARevocationAdmitsNobody_W08(t *testing.T) {
	t.Parallel()
	member := startMember(t, h.SubjectBin())
	h.Connect(t, member.Server, "").EnableAuth(t)
	admin, reader := member.as("root"), member.as("reader")
	md, _ := metadata.FromOutgoingContext(reader.ctx)
	checked, released := make(chan struct{}, 1), make(chan struct{})
	proxy := start(t, "grpc-proxy", delayingTransactions(t, member, func(token string) {
		if token == md["token"][0] {
			checked <- struct{}{}
			<-released
		}
	}))
	reader.conn = proxy.conn
	kept, late := proxy.as("root").watch(prefix("/k/")), reader.watch()
	h.Check(t, late.Send(creating(prefix("/k/"))))
	<-checked
	h.Need(pb.NewAuthClient(admin.conn).UserRevokeRole(admin.ctx, &pb.AuthUserRevokeRoleRequest{Name: "reader", Role: "reader"}))(t)
	kept.expect(2, admin.put("/k/", ""))
	close(released)
	contains(t, late.next().CancelReason, "permission denied")
}

func TestAWatchOutlastsItsToken(t *testing.T) {
	beforeEach(t, func(t *testing.T, bin string) {
		member := startMember(t, bin, "--auth-token=jwt,ttl=4s,sign-method=HS256,priv-key="+h.File(t, []byte(strings.Repeat("k", 32))))
		h.Connect(t, member.Server, "").EnableAuth(t)
		link := newLink(t, member.Addr)
		proxy := start(t, "grpc-proxy", link.addr)
		admin := h.Connect(t, member.Server, "root").Client
		events := h.Connect(t, proxy.Server, "reader").Client.Watch(proxy.ctx, "/k/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		equal(t, (<-events).Created, true)
		expired := proxy.as("reader")
		await(t, "true", func() any {
			time.Sleep(200 * time.Millisecond)
			return errorOf(expired.kv().Range(expired.ctx, &pb.RangeRequest{Key: []byte("/k/")})) != nil
		})
		contains(t, expired.watch().create(prefix("/k/")), "invalid auth token")
		for range 2 {
			revision := h.Need(admin.Put(member.ctx, "/k/", ""))(t).Header.Revision
			response := <-events
			h.Check(t, response.Err())
			equal(t, len(response.Events), 1)
			equal(t, response.Events[0].Kv.ModRevision, revision)
			// Now the client has to log in again.
			link.cut(member.Addr)
		}
	})
}
