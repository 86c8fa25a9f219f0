package explorer

import (
	"bytes"
	"encoding/xml"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// archive is the continuous backup. With S3 too its objects are files, so the same faults and checks apply to both.
type archive struct {
	dir    string
	volume *namespace.Volume
	store  *store
	// url is the members' and the operator's. direct bypasses the faults of the store.
	url, direct string
	// promised is a revision that was restorable, and that no fault has destroyed since.
	promised int64
	// spoilt are the objects that a fault has changed.
	spoilt map[string]bool
	// isBroken says that a violation has been reported, which the later checks would only repeat.
	isBroken bool
}

const storeAddress = "127.0.0.1:9000"

func (w *world) newArchive() *archive {
	a := &archive{volume: w.mount(w.path("bucket"), largeDisk), spoilt: map[string]bool{}}
	a.dir = filepath.Join(a.volume.Dir, "archive")
	h.Check(w.t, os.Mkdir(a.dir, 0o700))
	a.direct = (&url.URL{Scheme: "file", Path: a.dir}).String()
	if a.url = a.direct; w.config["backup"] != "s3" {
		return a
	}
	a.url = "s3://bucket/archive?endpoint=http://" + storeAddress
	a.store = &store{root: a.volume.Dir, uploads: map[string]map[int][]byte{}}
	server := &http.Server{Handler: a.store}
	w.t.Cleanup(func() { server.Close() })
	// It listens on the loopback interface of the operator and of each host.
	go server.Serve(h.Need(net.Listen("tcp4", storeAddress))(w.t))
	for _, host := range w.hosts {
		go server.Serve(h.Need(listenOn(host, storeAddress))(w.t))
	}
	return a
}

// mayHaveHole says whether a fault has lost or changed an object.
func (a *archive) mayHaveHole() bool {
	return len(a.spoilt) > 0 || a.store != nil && a.store.hasLost.Load()
}

// store is a mock of S3 with one bucket. It verifies no signatures.
type store struct {
	root     string
	fault    atomic.Value
	requests atomic.Int64
	// hasLost says that it has acknowledged an object and not stored it.
	hasLost atomic.Bool

	mu      sync.Mutex
	uploads map[string]map[int][]byte
}

func refuse(w http.ResponseWriter, status int, code string) {
	http.Error(w, "<Error><Code>"+code+"</Code></Error>", status)
}

func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body bytes.Buffer
	for {
		n, err := io.CopyN(&body, r.Body, 32<<10)
		if s.fault.Load() == "slow" {
			// 400 kB/s, and a latency.
			time.Sleep(20*time.Millisecond + time.Duration(n)*time.Second/400_000)
		}
		if err == io.EOF {
			break
		} else if err != nil {
			return
		}
	}
	isOdd := s.requests.Add(1)%2 == 1
	switch fault := s.fault.Load(); {
	case fault == "throttles" && isOdd:
		refuse(w, http.StatusServiceUnavailable, "SlowDown")
	case fault == "denies", fault == "denies-writes" && r.Method != http.MethodGet && r.Method != http.MethodHead:
		refuse(w, http.StatusForbidden, "AccessDenied")
	case fault == "web-page":
		w.Header().Set("Content-Type", "text/html")
		io.WriteString(w, "<!doctype html><html><head><title>Maintenance</title></head><body></body></html>")
	case fault == "loses-objects" && isOdd && r.Method == http.MethodPut && r.URL.RawQuery == "":
		s.hasLost.Store(true)
		w.Header().Set("ETag", etag(body.Bytes()))
	default:
		s.answer(w, r, body.Bytes())
	}
}

func etag(content []byte) string { return fmt.Sprintf(`"%x"`, crc32.ChecksumIEEE(content)) }

func (s *store) answer(w http.ResponseWriter, r *http.Request, body []byte) {
	key, query := strings.TrimPrefix(filepath.Clean(r.URL.Path), "/bucket"), r.URL.Query()
	path, upload := filepath.Join(s.root, key), query.Get("uploadId")
	if (r.Method == http.MethodGet || r.Method == http.MethodHead) && !query.Has("list-type") {
		info, missing := os.Stat(path)
		content, err := os.ReadFile(path)
		if missing != nil || err != nil {
			refuse(w, http.StatusNotFound, "NoSuchKey")
			return
		}
		w.Header().Set("ETag", etag(content))
		http.ServeContent(w, r, "", info.ModTime(), bytes.NewReader(content))
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	w.Header().Set("ETag", etag(body))
	switch _, err := os.Stat(path); {
	case query.Has("list-type"):
		s.list(w, query)
	case query.Has("delete"):
		var asked struct{ Object []struct{ Key string } }
		xml.Unmarshal(body, &asked)
		io.WriteString(w, "<DeleteResult>")
		for _, object := range asked.Object {
			os.Remove(filepath.Join(s.root, filepath.Clean("/"+object.Key)))
			fmt.Fprintf(w, "<Deleted><Key>%s</Key></Deleted>", object.Key)
		}
		io.WriteString(w, "</DeleteResult>")
	case query.Has("uploads"):
		upload = fmt.Sprint(s.requests.Add(2))
		s.uploads[upload] = map[int][]byte{}
		fmt.Fprintf(w, "<InitiateMultipartUploadResult><UploadId>%s</UploadId></InitiateMultipartUploadResult>", upload)
	case upload != "" && s.uploads[upload] == nil:
		refuse(w, http.StatusNotFound, "NoSuchUpload")
	case query.Has("partNumber"):
		s.uploads[upload][h.Must(strconv.Atoi(query.Get("partNumber")))] = body
	case r.Method == http.MethodDelete:
		if delete(s.uploads, upload); upload == "" {
			os.Remove(path)
		}
		w.WriteHeader(http.StatusNoContent)
	case err == nil && r.Header.Get("If-None-Match") == "*":
		refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
	case upload != "":
		var whole []byte
		for _, part := range slices.Sorted(maps.Keys(s.uploads[upload])) {
			whole = append(whole, s.uploads[upload][part]...)
		}
		delete(s.uploads, upload)
		s.save(w, path, whole)
		fmt.Fprintf(w, "<CompleteMultipartUploadResult><ETag>%s</ETag></CompleteMultipartUploadResult>", etag(whole))
	default:
		s.save(w, path, body)
	}
}

func (s *store) save(w http.ResponseWriter, path string, content []byte) {
	staged := filepath.Join(s.root, "staged")
	if os.MkdirAll(filepath.Dir(path), 0o700) != nil || os.WriteFile(staged, content, 0o600) != nil || os.Rename(staged, path) != nil {
		refuse(w, http.StatusInternalServerError, "InternalError")
	}
}

// list returns short pages, so that clients have to continue.
func (s *store) list(w io.Writer, query url.Values) {
	const pageSize = 200
	prefix, after := query.Get("prefix"), max(query.Get("start-after"), query.Get("continuation-token"))
	var rows []string
	tail := "<IsTruncated>false</IsTruncated>"
	for _, key := range filesIn(s.root) {
		info, err := os.Stat(filepath.Join(s.root, key))
		if err != nil || !strings.HasPrefix(key, prefix) || key <= after {
			continue
		}
		row := fmt.Sprintf("<Contents><Key>%s</Key><Size>%d</Size><LastModified>%s</LastModified></Contents>",
			key, info.Size(), info.ModTime().UTC().Format("2006-01-02T15:04:05.000Z"))
		if folder, _, isBelow := strings.Cut(key[len(prefix):], "/"); isBelow && query.Get("delimiter") == "/" {
			row = fmt.Sprintf("<CommonPrefixes><Prefix>%s%s/</Prefix></CommonPrefixes>", prefix, folder)
		}
		if !slices.Contains(rows, row) && len(rows) == pageSize {
			tail = "<IsTruncated>true</IsTruncated><NextContinuationToken>" + after + "</NextContinuationToken>"
			break
		} else if after = key; !slices.Contains(rows, row) {
			rows = append(rows, row)
		}
	}
	fmt.Fprintf(w, `<?xml version="1.0" encoding="UTF-8"?><ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">`+
		"<Name>bucket</Name><Prefix>%s</Prefix><KeyCount>%d</KeyCount>%s%s</ListBucketResult>", prefix, len(rows), tail, strings.Join(rows, ""))
}
