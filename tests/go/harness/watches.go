package harness

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
)

// Backlog is a history that takes several watch responses: large puts, and then one delete of all their keys.
type Backlog struct {
	t           *testing.T
	ctx         context.Context
	first, last int64
}

const backlogKeys = 24

// WriteBacklog needs a cluster without other writers.
func WriteBacklog(t *testing.T, ctx context.Context, conn *grpc.ClientConn) Backlog {
	kv := pb.NewKVClient(conn)
	for i := range backlogKeys {
		Need(kv.Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, "backlog/", i), Value: make([]byte, 250_000+i)}))(t)
	}
	deleted := Need(kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte("backlog/"), RangeEnd: []byte("backlog0")}))(t)
	return Backlog{t, ctx, deleted.Header.Revision - backlogKeys, deleted.Header.Revision}
}

func (b Backlog) create(id int64, fragment bool) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{
		Key: []byte("backlog/"), RangeEnd: []byte("backlog0"), StartRevision: b.first, PrevKv: true, WatchId: id, Fragment: fragment,
	}}}
}

// through is the highest revision that is complete after so many events.
func (b Backlog) through(events int) int64 {
	if events == 2*backlogKeys {
		return b.last
	}
	return b.first - 1 + int64(min(events, backlogKeys))
}

// CheckHeaders replays the backlog on one stream: whole, in fragments, and to a watch that is cancelled at once.
// Each header must name the last revision that its watch has received in full.
func (b Backlog) CheckHeaders(conn *grpc.ClientConn) {
	b.t.Helper()
	const whole, fragmented, cancelled = 1, 2, 3
	ctx, stop := context.WithCancel(b.ctx)
	defer stop()
	stream := Need(pb.NewWatchClient(conn).Watch(ctx, grpc.MaxCallRecvMsgSize(1<<30)))(b.t)
	cancel := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: cancelled}}}
	for _, request := range []*pb.WatchRequest{b.create(whole, false), b.create(fragmented, true), b.create(cancelled, false), cancel} {
		Check(b.t, stream.Send(request))
	}
	events, fragments, isCancelled := map[int64]int{}, 0, false
	for events[whole] < 2*backlogKeys || events[fragmented] < 2*backlogKeys || !isCancelled {
		response := Need(stream.Recv())(b.t)
		events[response.WatchId] += len(response.Events)
		if got, want := response.Header.Revision, b.through(events[response.WatchId]); !response.Created && got != want {
			b.t.Fatalf("watch %d has all events through revision %d, and gets the header %d", response.WatchId, want, got)
		}
		if response.Fragment {
			fragments++
		}
		isCancelled = isCancelled || response.Canceled
	}
	if fragments == 0 {
		b.t.Fatal("no response came in fragments")
	}
}

// CheckFrames replays the backlog over a WebSocket, and pings after each frame header. Each frame must be a whole
// message or a pong.
func (b Backlog) CheckFrames(s *Server) {
	b.t.Helper()
	dialer := websocket.Dialer{TLSClientConfig: s.TLS()}
	socket, _, err := dialer.DialContext(b.ctx, strings.Replace(s.ClientURL, "http", "ws", 1)+"/v3/watch", nil)
	Check(b.t, err)
	defer socket.Close()
	defer context.AfterFunc(b.ctx, func() { socket.Close() })()
	Check(b.t, socket.WriteMessage(websocket.TextMessage, []byte(asEtcd.Format(b.create(1, false)))))
	const finalText, finalPong = 0x81, 0x8a
	frames := bufio.NewReader(socket.NetConn())
	for events, unanswered := 0, 0; events < 2*backlogKeys || unanswered > 0; {
		kind, length := b.frameHeader(frames)
		if kind == finalPong && length == 0 {
			unanswered--
			continue
		}
		if kind != finalText {
			b.t.Fatalf("a frame of %d bytes begins with %#x", length, kind)
		}
		Check(b.t, socket.WriteMessage(websocket.PingMessage, nil))
		unanswered++
		var line struct{ Result json.RawMessage }
		var response pb.WatchResponse
		Check(b.t, json.Unmarshal(b.read(frames, length), &line))
		Check(b.t, protojson.Unmarshal(line.Result, &response))
		events += len(response.Events)
	}
}

func (b Backlog) frameHeader(frames io.Reader) (kind byte, length uint64) {
	head := b.read(frames, 2)
	switch head[1] {
	case 126:
		return head[0], uint64(binary.BigEndian.Uint16(b.read(frames, 2)))
	case 127:
		return head[0], binary.BigEndian.Uint64(b.read(frames, 8))
	}
	return head[0], uint64(head[1])
}

func (b Backlog) read(from io.Reader, length uint64) []byte {
	bytes := make([]byte, length)
	Need(io.ReadFull(from, bytes))(b.t)
	return bytes
}
