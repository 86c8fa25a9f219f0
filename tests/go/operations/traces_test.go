package operations

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	otlp "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
	_ "google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"

	h "rusd/tests/harness"
)

// collector describes each span that it is sent.
type collector struct {
	otlp.UnimplementedTraceServiceServer
	spans chan string
	// partial is its response to each request.
	partial *otlp.ExportTracePartialSuccess
}

func (c *collector) Export(ctx context.Context, request *otlp.ExportTraceServiceRequest) (*otlp.ExportTraceServiceResponse, error) {
	for _, resource := range request.ResourceSpans {
		for _, s := range resource.ScopeSpans[0].Spans {
			text := fmt.Sprintf("%s %v trace=%x parent=%x id-bytes=%d timed=%v", s.Name, s.Kind, s.TraceId, s.ParentSpanId,
				len(s.SpanId), s.StartTimeUnixNano > 0 && s.EndTimeUnixNano > s.StartTimeUnixNano)
			for _, a := range append(s.Attributes, resource.Resource.Attributes...) {
				text += fmt.Sprintf(" %s=%s", a.Key, a.Value.GetStringValue())
			}
			text += " steps="
			since := s.StartTimeUnixNano
			for _, e := range s.Events {
				if micros := e.Attributes[0].Value.GetIntValue(); uint64(micros) == (e.TimeUnixNano-since)/1000 {
					text += e.Name + ";"
				}
				since = e.TimeUnixNano
			}
			text += fmt.Sprint(" whole=", since == s.EndTimeUnixNano)
			c.spans <- text + fmt.Sprint(" tenant=", metadata.ValueFromIncomingContext(ctx, "tenant"))
		}
	}
	return &otlp.ExportTraceServiceResponse{PartialSuccess: c.partial}, nil
}

// traced starts a member and its collector; next waits for a span.
func traced(t *testing.T, flag string) (m *member, server *grpc.Server, next func() string) {
	c := &collector{spans: make(chan string, 1000)}
	listener := h.Need(net.Listen("tcp", "127.0.0.1:0"))(t)
	server = grpc.NewServer()
	otlp.RegisterTraceServiceServer(server, c)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	m = start(t, "", flag, "--enable-distributed-tracing", "--distributed-tracing-address="+listener.Addr().String())
	return m, server, func() string {
		select {
		case span := <-c.spans:
			return span
		case <-time.After(patience):
			return "no span"
		}
	}
}

func TestACallJoinsTheTraceOfItsClient_O19(t *testing.T) {
	t.Parallel()
	m, _, next := traced(t, "--distributed-tracing-instance-id=one")
	trace, parent := strings.Repeat("0a1b", 8), "0123456789abcdef"
	for _, flags := range []string{"00", "01"} {
		ctx := metadata.AppendToOutgoingContext(t.Context(), "traceparent", "00-"+trace+"-"+parent+"-"+flags)
		h.Need(m.client.Put(ctx, flags, "secret"))(t)
	}
	contains(t, next(), "etcdserverpb.KV/Put SPAN_KIND_SERVER trace="+trace+" parent="+parent+" id-bytes=8 timed=true",
		`etcd.request=key:"01" value_size:6 service.instance.id=one service.name=etcd`,
		"steps=admission;process raft request; whole=true")
}

func TestTracesBeginByTheRateAndNeedNoCollector_O19(t *testing.T) {
	t.Parallel()
	m, collector, next := traced(t, "--distributed-tracing-sampling-rate=1000000")
	contains(t, next(), "etcdserverpb.KV/Range", "parent= ")
	collector.Stop()
	h.Check(t, m.put("k", "v"))
	await(t, "cannot send spans", func() string { return read(m.LogPath()) })
	h.Check(t, m.put("k", "v"))
}

func TestACollectorOnASocketRejectsSpans_O19(t *testing.T) {
	t.Parallel()
	c := &collector{spans: make(chan string, 1000), partial: &otlp.ExportTracePartialSuccess{RejectedSpans: 1, ErrorMessage: "over quota"}}
	socket := t.TempDir() + "/s"
	server := grpc.NewServer()
	otlp.RegisterTraceServiceServer(server, c)
	go server.Serve(h.Need(net.Listen("unix", socket))(t))
	t.Cleanup(server.Stop)
	s := h.Need(h.Start(h.Options{
		Bin:   h.SubjectBin(),
		Under: []string{"env", "OTEL_EXPORTER_OTLP_HEADERS=tenant=a%2Cb", "OTEL_EXPORTER_OTLP_COMPRESSION=gzip", "OTEL_RESOURCE_ATTRIBUTES=zone=z"},
		Flags: []string{"--enable-distributed-tracing", "--distributed-tracing-sampling-rate=1000000", "--distributed-tracing-address=unix://" + socket},
	}))(t)
	t.Cleanup(s.Close)
	await(t, "over quota", func() string { return read(s.LogPath()) })
	contains(t, <-c.spans, " zone=z ", " tenant=[a,b]")
	response := h.Need(http.Get(s.ClientURL + "/metrics"))(t)
	defer response.Body.Close()
	_, dropped, _ := strings.Cut(string(h.Need(io.ReadAll(response.Body))(t)), "\nrusd_trace_spans_dropped_total ")
	if dropped == "" || dropped[0] == '0' {
		t.Error("no span is counted as dropped")
	}
}
