package differential

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"rusd/tests/harness"
)

// browser makes requests as they are written, and notes the answers.
type browser struct {
	ctx    context.Context
	url    string
	client *http.Client
	log    *transcript
}

// browsers gives both servers etcd's default of --cors.
func browsers(t *testing.T, f func(b *browser, side *harness.Side) error, flags ...string) {
	both(t, func(ctx context.Context, side *harness.Side, _ *clientv3.Client, l *transcript) error {
		if err := f(&browser{ctx, side.Server.ClientURL, http.DefaultClient, l}, side); err != nil {
			return err
		}
		return ctx.Err()
	}, append([]string{"--cors=*"}, flags...)...)
}

// open takes "METHOD PATH [BODY]", and headers as "Name: value".
func (b *browser) open(request string, headers ...string) (*http.Response, error) {
	method, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	req, err := http.NewRequestWithContext(b.ctx, method, b.url+path, strings.NewReader(expandRepeats(body)))
	if err != nil {
		return nil, err
	}
	for _, header := range headers {
		name, value, _ := strings.Cut(header, ": ")
		req.Header.Set(name, value)
	}
	req.Host = req.Header.Get("Host")
	return b.client.Do(req)
}

// answer gives the status with the headers that matter, and the body.
func (b *browser) answer(request string, headers ...string) (head, body string) {
	resp, err := b.open(request, headers...)
	if err != nil {
		return b.url + ": " + err.Error(), ""
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	h := resp.Header
	return fmt.Sprint(resp.StatusCode, h["Content-Type"], h["Access-Control-Allow-Origin"], h["Www-Authenticate"], err), plainJSON(string(text))
}

func (b *browser) ask(request string, headers ...string) {
	head, body := b.answer(request, headers...)
	b.log.add("%s %v: %s %s", request, headers, head, body)
}

var (
	ownNumbers = regexp.MustCompile(`"(cluster_id|member_id|raft_term)":"\d+"`)
	errorCode  = regexp.MustCompile(`"code":\d+`)
)

// askCode leaves out the text, where that is a library's own.
func (b *browser) askCode(request string, headers ...string) {
	head, body := b.answer(request, headers...)
	b.log.add("%s %v: %s %s", request, headers, head, errorCode.FindString(body))
}

// plainJSON takes from each line what may differ: order, spaces and ids.
func plainJSON(text string) string {
	lines := strings.Split(harness.WithoutHTTPStatus(text), "\n")
	for i, line := range lines {
		var value any
		if json.Unmarshal([]byte(line), &value) == nil {
			sorted, _ := json.Marshal(value)
			lines[i] = ownNumbers.ReplaceAllString(string(sorted), "$1")
		}
	}
	return strings.Join(lines, "\n")
}

func TestEveryRouteOfEtcd_P08_L12(t *testing.T) {
	// The others are empty. No call waits for another, and each stream has a first answer.
	bodies := map[protoreflect.Name]string{
		"Watch": `{"create_request":{"key":"YQ=="}}`, "LeaseKeepAlive": `{}`, "Lock": `{"name":"bA=="}`,
		"Compact": `{"revision":99}`, "MemberUpdate": `{"peerURLs":["http://127.0.0.1:1"]}`,
	}
	browsers(t, func(b *browser, _ *harness.Side) error {
		for _, service := range append([]protoreflect.FullName{"etcdserverpb.Watch"}, services...) {
			d, err := protoregistry.GlobalFiles.FindDescriptorByName(service)
			if err != nil {
				return err
			}
			methods := d.(protoreflect.ServiceDescriptor).Methods()
			for i := range methods.Len() {
				name := methods.Get(i).Name()
				for _, path := range harness.Routes(fmt.Sprintf("/%s/%s", service, name)) {
					resp, err := b.open("POST " + path + " " + bodies[name])
					if err != nil {
						return err
					}
					var first map[string]any
					err = json.NewDecoder(resp.Body).Decode(&first)
					resp.Body.Close()
					b.log.add("%s: %d %v %v %v", path, resp.StatusCode, slices.Sorted(maps.Keys(first)), first["message"], err)
				}
			}
		}
		return nil
	})
}

func TestWhatPeopleWrite_P08_E08(t *testing.T) {
	browsers(t, func(b *browser, _ *harness.Side) error {
		for _, request := range []string{
			`POST /v3/kv/put {"key":"YQ==","value":"+/8="}`,
			`POST /v3/kv/put {"key":"Yg","value":"-_8","unknown":{"a":[1]},"lease":null}`,
			`POST /v3beta/kv/put {"key":"YQ==","prevKv":true} and more`,
			`POST /v3/kv/range?limit=1 {"key":"AA==","rangeEnd":"AA==","sort_order":"DESCEND"}`,
			`POST /v3/kv/range {"key":"AA==","range_end":"AA==","sort_order":2,"limit":"1"}`,
			`POST /v3/kv/range {"key":"AA==","range_end":"AA==","sort_order":"SIDEWAYS","limit":1.0e0}`,
			`POST /v3/kv/range {"key":"YQ==","sort_order":9}`,
			`POST /v3/kv/range {"key":"YQ==","revision":99}`,
			`POST /v3/kv/%72ange {"key":"YQ=="}`,
			`POST //v3/kv/range {"key":"YQ=="}`,
			`POST /v3//kv/range {"key":"YQ=="}`,
			`POST /v3/kv/txn {"compare":[{"key":"eg==","target":"CREATE","createRevision":0,"value":null}],"success":[{"requestPut":{"key":"eg=="}}],"failure":null}`,
			`POST /v3/lease/grant {"ID":9223372036854775807,"TTL":"600"}`,
			`POST /v3/lease/grant {"ID":7,"TTL":600,"ttl":5}`,
			`POST /v3/lease/keepalive {"ID":7}`,
			`POST /v3/lease/keepalive {"ID":7}{"ID":8} {"ID":7} }`,
			`POST /v3/lease/keepalive`,
			`POST /v3/kv/lease/revoke {"ID":8}`,
			`POST /v3/kv/put {"key":"YQ==","value":"{A*2000000}"}`,
			`POST /v3/kv/put {"key":"YQ==","value":"{A*2400000}"}`,
			`POST /v3/kv/put {"key":"YQ==","value":"{A*3000000}"}`,
			`POST /v3/kv/txn {"success":[{"request_range":{"key":"AA==","range_end":"AA==","limit":2}},{"request_txn":{}}]}`,
			`POST /v3/kv/put`, `GET /v3/kv/range`, `PUT /v3/kv/put {}`, `OPTIONS /v3/kv/put`,
			`POST /v3/kv/range/`, `POST /v3/kv/rangestream`, `GET /v3/`, `POST /v3alpha/kv/range`,
		} {
			b.ask(request)
		}
		for _, body := range []string{
			`{`, `[]`, `null`, `key=a`, `{"key":1}`, `{"key":"!"}`, `{"key":"YQ==",}`, `{"key":"YQ==","limit":1.5}`,
			`{"key":"YQ==","limit":"x"}`, `{"key":"YQ==","limit":9223372036854775808}`, `{"key":"YQ==","keys_only":"true"}`,
			`{"key":"Yg==\n"}`, `{"key":"{A*4200000}"}`,
		} {
			b.askCode("POST /v3/kv/range " + body)
		}
		b.askCode(`POST /v3/kv/txn {"compare":[{"key":"YQ==","version":1,"lease":1}]}`)
		b.ask(`POST /v3/kv/range {"key":"Yg=="}`, "Content-Type: application/x-www-form-urlencoded")
		b.ask(`POST /v3/kv/range {"key":"Yg=="}`, "Grpc-Timeout: soon")
		b.ask(`POST /v3/lock/lock {"lease":7}`)
		head, _ := b.answer(`POST /v3/lock/lock`, "Grpc-Timeout: 200m")
		b.log.add("a lock that is held: %.2sx", head)
		return nil
	})
}

// Some clients take each chunk for a message.
func TestAWatchSendsEachMessageInOneChunk_P09(t *testing.T) {
	browsers(t, func(b *browser, side *harness.Side) error {
		conn, err := net.Dial("tcp", side.Server.Addr)
		if err != nil {
			return err
		}
		context.AfterFunc(b.ctx, func() { conn.Close() })
		const create = `{"create_request":{"key":"YQ=="}}`
		fmt.Fprintf(conn, "POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(create), create)
		chunks := bufio.NewReader(conn)
		if _, err := http.ReadResponse(chunks, nil); err != nil {
			return err
		}
		for _, next := range []string{`put {"key":"YQ==","value":"{A*400000}"}`, `deleterange {"key":"YQ=="}`, `range {"key":"YQ=="}`} {
			message := ""
			for message == "" {
				var size int
				if _, err := fmt.Fscanf(chunks, "%x\n", &size); err != nil {
					return err
				}
				chunk := make([]byte, size+len("\r\n"))
				if _, err := io.ReadFull(chunks, chunk); err != nil {
					return err
				}
				message = strings.TrimSpace(string(chunk))
			}
			b.log.add("%s", plainJSON(message))
			b.ask("POST /v3/kv/" + next)
		}
		return nil
	})
}

func TestAWebSocketAnswersPingsAndEndsWithTheServer_P09(t *testing.T) {
	browsers(t, func(b *browser, side *harness.Side) error {
		dialer := websocket.Dialer{Subprotocols: []string{"Bearer", "a.1"}}
		socket, _, err := dialer.DialContext(b.ctx, "ws://"+side.Server.Addr+"/v3beta/watch", nil)
		if err != nil {
			return err
		}
		context.AfterFunc(b.ctx, func() { socket.Close() })
		socket.SetPongHandler(func(text string) error { b.log.add("pong %s", text); return nil })
		socket.WriteMessage(websocket.PingMessage, []byte("there?"))
		socket.WriteMessage(websocket.BinaryMessage, []byte(`{"create_request":`))
		socket.WriteMessage(websocket.TextMessage, []byte(`{"key":"YQ=="}}`))
		kind, message, err := socket.ReadMessage()
		b.log.add("%s %d %q %v", socket.Subprotocol(), kind, plainJSON(string(message)), err)
		if side.Label == "etcd" {
			return err
		}
		return side.Server.Terminate(30 * time.Second)
	})
}

func TestTheGatewayIsBehindTheChecksOfHostAndOrigin_P06_P07(t *testing.T) {
	browsers(t, func(b *browser, side *harness.Side) error {
		b.askCode(`POST /v3/kv/put {"key":"YQ=="}`, "Host: other.example")
		b.ask(`POST /v3/kv/range {"key":"YQ=="}`, "Origin: http://page.example:1")
		// etcd runs the call, and only keeps the page from reading the response.
		head, _ := b.answer(`POST /v3/kv/range {"key":"YQ=="}`, "Origin: http://other.example:1")
		if refused := strings.HasPrefix(head, "403 "); refused != (side.Label == "rusd" && !harness.SelfCheck()) {
			t.Errorf("%s answers another origin with %s", side.Label, head)
		}
		return nil
	}, "--host-whitelist=127.0.0.1", "--cors=http://page.example:1")
}

func TestTheGatewayCanBeSwitchedOff_P08(t *testing.T) {
	browsers(t, func(b *browser, _ *harness.Side) error {
		b.ask(`POST /v3/kv/range {"key":"YQ=="}`)
		return nil
	}, "--enable-grpc-gateway=false")
}

func TestTheGatewayOnASocketOfItsOwn_P04_P05(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/s"
	srv, err := harness.Start(harness.Options{Bin: harness.SubjectBin(), Flags: []string{"--listen-client-http-urls=unix://" + path}})
	if err != nil {
		t.Fatal(err)
	}
	defer srv.Close()
	unix := &http.Transport{Dial: func(_, _ string) (net.Conn, error) { return net.Dial("unix", path) }}
	for client, serves := range map[*http.Client]bool{{Transport: unix}: true, http.DefaultClient: false} {
		b := browser{ctx: t.Context(), url: srv.ClientURL, client: client}
		if head, body := b.answer(`POST /v3/kv/put {"key":"YQ=="}`); strings.Contains(body, `"revision"`) != serves {
			t.Errorf("is to serve: %v, answers %s %s", serves, head, body)
		}
	}
}

// over sends one message on a new WebSocket, and gives the first answer.
func over(t *testing.T, srv *harness.Server, path, message string, header http.Header) string {
	dialer := websocket.Dialer{TLSClientConfig: srv.TLS()}
	socket, _, err := dialer.DialContext(t.Context(), strings.Replace(srv.ClientURL, "http", "ws", 1)+path, header)
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	socket.SetReadDeadline(time.Now().Add(time.Minute))
	// A message that is refused may not be read to its end.
	socket.WriteMessage(websocket.TextMessage, []byte(expandRepeats(message)))
	_, answer, err := socket.ReadMessage()
	return fmt.Sprint(plainJSON(string(answer)), err)
}

// Not compared: most of these etcd leaves without an answer.
func TestAWebSocketIsNotLeftWaiting_P09(t *testing.T) {
	t.Parallel()
	srv := harness.Must(harness.Start(harness.Options{Bin: harness.SubjectBin()}))
	defer srv.Close()
	for _, c := range []struct{ path, message, want string }{
		{"/v3/election/campaign", `{"value":"{A*100000}"}`, `"rev":"2"`},
		{"/v3/election/leader", `{}`, `AAAA","version":"1"}}`},
		{"/v3/election/observe", `{}`, `{"result":{"header"`},
		{"/v3/nothing", `{}`, `{"code":5`},
		{"/v3/watch", `{"create_request":1}`, `{"error":{"code":3`},
		{"/v3/watch", `{"a":"{A*262144}"}`, "close 1009"},
	} {
		if got := over(t, srv, c.path, c.message, nil); !strings.Contains(got, c.want) {
			t.Errorf("%s %s: got %.200s, want %s", c.path, c.message, got, c.want)
		}
	}
}
