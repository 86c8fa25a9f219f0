package harness

import (
	"math"
	"net"
	"path"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
)

// Tap relays unary calls to a server, and returns its own address. Before each call it runs the hook, with the name of
// the method and the call's number among those of that method, from 1. All calls wait while the hook runs. That puts
// a fault at an exact step of a client. An error of the hook fails the call.
func Tap(t *testing.T, s *Server, hook func(method string, number int) error) string {
	conn, listener := Need(Dial(s.Addr))(t), Need(net.Listen("tcp", "127.0.0.1:0"))(t)
	var lock sync.Mutex
	counts := map[string]int{}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, call grpc.ServerStream) error {
		// An empty message keeps all fields as unknown ones.
		var request, response emptypb.Empty
		if err := call.RecvMsg(&request); err != nil {
			return err
		}
		method, _ := grpc.MethodFromServerStream(call)
		lock.Lock()
		counts[method]++
		err := hook(path.Base(method), counts[method])
		lock.Unlock()
		if err != nil {
			return err
		}
		if err := conn.Invoke(call.Context(), method, &request, &response, grpc.MaxCallRecvMsgSize(math.MaxInt32)); err != nil {
			return err
		}
		return call.SendMsg(&response)
	}))
	go server.Serve(listener)
	t.Cleanup(func() { server.Stop(); conn.Close() })
	return listener.Addr().String()
}
