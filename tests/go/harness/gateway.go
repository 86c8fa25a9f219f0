package harness

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"regexp"
	"strings"

	"github.com/gorilla/websocket"
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/genproto/googleapis/api/annotations"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// DialGateway gives a connection whose calls go through the JSON gateway, so
// that whatever tests gRPC can test that too. Calls with a stream of requests
// take a WebSocket. An answer that is not, up to order and spaces, the JSON and
// the status that etcd's libraries make of it is an error.
func DialGateway(url string, config *tls.Config) (*grpc.ClientConn, error) {
	transport := &http.Transport{TLSClientConfig: config.Clone(), ForceAttemptHTTP2: true}
	g := &gateway{url, http.Client{Transport: transport}, websocket.Dialer{TLSClientConfig: config}}
	return grpc.NewClient("passthrough:///never-dialled", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithUnaryInterceptor(g.unary), grpc.WithStreamInterceptor(g.stream))
}

// UseGateway sends the side's calls through the gateway from now on.
func (s *Side) UseGateway() (err error) {
	s.Conn.Close()
	s.Conn, err = DialGateway(s.Server.ClientURL, s.Server.TLS())
	return err
}

// Routes are the paths that etcd's own descriptors give to /service/method.
func Routes(method string) []string {
	name := protoreflect.FullName(strings.ReplaceAll(method[1:], "/", "."))
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if err != nil || !proto.HasExtension(d.Options(), annotations.E_Http) {
		return nil
	}
	rule := proto.GetExtension(d.Options(), annotations.E_Http).(*annotations.HttpRule)
	paths := []string{rule.GetPost()}
	for _, other := range rule.AdditionalBindings {
		paths = append(paths, other.GetPost())
	}
	return paths
}

type gateway struct {
	url     string
	client  http.Client
	sockets websocket.Dialer
}

func (g *gateway) at(method string) string {
	return g.url + append(Routes(method), "/v3/no-route")[0]
}

var asEtcd = protojson.MarshalOptions{UseProtoNames: true}

func (g *gateway) post(ctx context.Context, method string, request any) (*http.Response, error) {
	text, err := asEtcd.Marshal(request.(proto.Message))
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, g.at(method), bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	md, _ := metadata.FromOutgoingContext(ctx)
	for key, values := range md {
		if key == "token" {
			req.Header["Authorization"] = values
		} else {
			req.Header["Grpc-Metadata-"+key] = values
		}
	}
	resp, err := g.client.Do(req)
	return resp, asStatus(ctx, err)
}

func asStatus(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return status.FromContextError(ctx.Err()).Err()
	}
	return err
}

func (g *gateway) unary(ctx context.Context, method string, request, reply any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
	resp, err := g.post(ctx, method, request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if resp.StatusCode == http.StatusOK {
		return readExactly(text, reply.(proto.Message))
	}
	err = readError(text)
	if runtime.HTTPStatusFromCode(status.Code(err)) != resp.StatusCode {
		return fmt.Errorf("status %d for %s", resp.StatusCode, text)
	}
	return err
}

func readExactly(text []byte, into proto.Message) error {
	if err := protojson.Unmarshal(text, into); err != nil {
		return err
	}
	again, err := asEtcd.Marshal(into)
	var got, want any
	if err != nil || json.Unmarshal(text, &got) != nil || json.Unmarshal(again, &want) != nil || !reflect.DeepEqual(got, want) {
		return fmt.Errorf("%.300s is written %.300s by etcd", text, again)
	}
	return nil
}

func readError(text []byte) error {
	var s statuspb.Status
	if err := readExactly(text, &s); err != nil {
		return err
	}
	return status.ErrorProto(&s)
}

func (g *gateway) stream(ctx context.Context, desc *grpc.StreamDesc, _ *grpc.ClientConn, method string, _ grpc.Streamer, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	s := &lines{ctx: ctx}
	if !desc.ClientStreams {
		s.send = func(request proto.Message) error {
			resp, err := g.post(ctx, method, request)
			if err == nil {
				body := bufio.NewReader(resp.Body)
				s.next = func() ([]byte, error) { return body.ReadBytes('\n') }
			}
			return err
		}
		return s, nil
	}
	dialer := g.sockets
	if md, _ := metadata.FromOutgoingContext(ctx); len(md["token"]) > 0 {
		dialer.Subprotocols = []string{"Bearer", md["token"][0]}
	}
	socket, _, err := dialer.DialContext(ctx, strings.Replace(g.at(method), "http", "ws", 1), nil)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { socket.Close() })
	s.send = func(request proto.Message) error {
		return socket.WriteMessage(websocket.TextMessage, []byte(asEtcd.Format(request)))
	}
	s.next = func() ([]byte, error) {
		_, line, err := socket.ReadMessage()
		if err != nil {
			err = io.EOF
		}
		return line, err
	}
	return s, nil
}

// lines is a call whose answers are lines of JSON.
type lines struct {
	grpc.ClientStream
	ctx  context.Context
	send func(proto.Message) error
	next func() ([]byte, error)
}

func (s *lines) SendMsg(request any) error { return s.send(request.(proto.Message)) }

// CloseSend does nothing: a WebSocket cannot be half closed.
func (s *lines) CloseSend() error { return nil }

func (s *lines) RecvMsg(reply any) error {
	text, err := s.next()
	if err != nil {
		return asStatus(s.ctx, err)
	}
	var line map[string]json.RawMessage
	if err := json.Unmarshal(text, &line); err != nil {
		return err
	}
	if line["error"] != nil {
		return readError([]byte(WithoutHTTPStatus(string(line["error"]))))
	}
	return readExactly(line["result"], reply.(proto.Message))
}

var httpStatus = regexp.MustCompile(`,"grpc_code":\d+,"http_code":\d{3},"http_status":"[A-Za-z ]*"`)

// WithoutHTTPStatus removes the three fields that rusd adds to the error of a stream.
func WithoutHTTPStatus(line string) string { return httpStatus.ReplaceAllString(line, "") }
