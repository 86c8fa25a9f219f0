package backup

import (
	"bytes"
	"cmp"
	"crypto/md5"
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// bucket is a mock of the XML API of Google Cloud Storage, or of S3. It refuses an upload without the right checksum.
// fake-gcs-server 1.56 lacks the multipart uploads and preconditions of that API.
type bucket struct {
	// condition is the request header that makes a write conditional. Others are ignored.
	condition string
	// intercept may answer a request, and then returns true.
	intercept func(http.ResponseWriter, *http.Request) bool
	// deletionError is the message with which it refuses to delete, if that is not empty.
	deletionError atomic.Value
	// refusals counts those of log objects.
	refusals atomic.Int64

	mu      sync.Mutex
	objects map[string][]byte
	times   map[string]time.Time
	uploads map[string]map[string][]byte
}

// serve returns the URL of an archive in the bucket.
func (b *bucket) serve(t *testing.T, scheme string) string {
	b.objects, b.times, b.uploads = map[string][]byte{}, map[string]time.Time{}, map[string]map[string][]byte{}
	b.deletionError.CompareAndSwap(nil, "")
	server := httptest.NewServer(b)
	t.Cleanup(server.Close)
	return scheme + "://bucket/some/prefix?endpoint=" + server.URL
}

func (b *bucket) count(part string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(strings.Join(slices.Collect(maps.Keys(b.objects)), " "), part)
}

func storeError(w http.ResponseWriter, status int, code string) bool {
	http.Error(w, "<Error><Code>"+code+"</Code></Error>", status)
	return true
}

func (b *bucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil || b.intercept != nil && b.intercept(w, r) {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	key, query, sum := strings.TrimPrefix(r.URL.Path, "/bucket/"), r.URL.Query(), md5.Sum(body)
	var asked struct {
		Keys  []string `xml:"Object>Key"`
		Parts []string `xml:"Part>PartNumber"`
	}
	xml.Unmarshal(body, &asked)
	w.Header().Set("ETag", `"1"`)
	switch stored, exists := b.objects[key]; {
	case query.Has("list-type"):
		b.list(w, query.Get("prefix"), max(query.Get("start-after"), query.Get("continuation-token")))
	case r.Method == http.MethodGet && !exists:
		storeError(w, http.StatusNotFound, "NoSuchKey")
	case r.Method == http.MethodGet:
		http.ServeContent(w, r, "", b.times[key], bytes.NewReader(stored))
	case r.Method == http.MethodDelete:
		if refusal := b.remove(key); refusal != "" {
			http.Error(w, refusal, http.StatusForbidden)
		}
	case query.Has("delete"):
		io.WriteString(w, "<DeleteResult>")
		for _, key := range asked.Keys {
			io.WriteString(w, cmp.Or(b.remove(key), "<Deleted><Key>"+key+"</Key></Deleted>"))
		}
		io.WriteString(w, "</DeleteResult>")
	case query.Has("uploads"):
		b.uploads[key] = map[string][]byte{}
		io.WriteString(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
	case r.Method == http.MethodPost:
		b.objects[key], b.times[key] = nil, time.Now()
		for _, part := range asked.Parts {
			b.objects[key] = append(b.objects[key], b.uploads[key][part]...)
		}
		io.WriteString(w, "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>")
	case r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]):
		storeError(w, http.StatusBadRequest, "BadDigest")
	case query.Has("partNumber"):
		b.uploads[key][query.Get("partNumber")] = body
	case exists && r.Header.Get(b.condition) != "":
		storeError(w, http.StatusPreconditionFailed, "PreconditionFailed")
	default:
		b.objects[key], b.times[key] = body, time.Now()
	}
}

func (b *bucket) remove(key string) (refusal string) {
	if message := b.deletionError.Load(); message != "" {
		b.refusals.Add(int64(strings.Count(key, "/log/")))
		return fmt.Sprintf("<Error><Key>%s</Key><Code>AccessDenied</Code><Message>%s</Message></Error>", key, message)
	}
	delete(b.objects, key)
	return ""
}

// list returns pages of ten objects.
func (b *bucket) list(w io.Writer, prefix, after string) {
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(b.objects)), func(key string) bool { return !strings.HasPrefix(key, prefix) || key <= after })
	io.WriteString(w, "<ListBucketResult>")
	if len(keys) > 10 {
		keys = keys[:10]
		fmt.Fprintf(w, "<IsTruncated>true</IsTruncated><NextContinuationToken>%s</NextContinuationToken>", keys[9])
	}
	for _, key := range keys {
		fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><LastModified>%s</LastModified></Contents>",
			key, len(b.objects[key]), b.times[key].UTC().Format(time.RFC3339Nano))
	}
	io.WriteString(w, "</ListBucketResult>")
}
