package explorer

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	h "rusd/tests/harness"
)

// model is what the store must contain at each revision. Its events come from a watch, and the history checker proves
// that they follow from the clients' calls. Long values are replaced by digests.
type model struct {
	began time.Time
	// events are complete through the revision reached.
	events  []*mvccpb.Event
	reached int64
	// bumps are the revisions that restores and forced recoveries have skipped.
	bumps []bump
	// moments are times at which all clocks were right.
	moments []time.Time
	// listings are the ends of the archive that the explorer has seen.
	listings []listing
	// compacted is the last compaction that was acknowledged.
	compacted int64
	// mostRetained is the most bytes of keys and history that the store has had to hold.
	mostRetained int

	mu    sync.Mutex
	calls []*h.Call
	// refused are the values of puts that were refused before they were proposed.
	refused map[string]bool
	serial  int64
}

type bump struct{ to, by int64 }

type listing struct {
	at       time.Time
	revision int64
}

func newModel() *model { return &model{began: time.Now(), reached: 1, refused: map[string]bool{}} }

func (m *model) nowUs() int64 { return time.Since(m.began).Microseconds() }

// unique numbers values and leases.
func (m *model) unique() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.serial++
	return m.serial
}

func (m *model) record(c *h.Call) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.calls = append(m.calls, c)
}

// acknowledged is the highest revision that a client was told before a time.
func (m *model) acknowledged(before time.Time) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	revision := int64(1)
	for _, c := range m.calls {
		if c.Reply != nil && c.EndUs < before.Sub(m.began).Microseconds() {
			revision = max(revision, c.Revision)
		}
	}
	return revision
}

// listed is the end of the archive that was last seen before a time.
func (m *model) listed(before time.Time) (revision int64) {
	for _, l := range m.listings {
		if l.at.Before(before) {
			revision = l.revision
		}
	}
	return revision
}

// possible is the highest revision that can have existed at a time.
func (m *model) possible(at time.Time) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	revision := int64(math.MaxInt64)
	for _, c := range m.calls {
		if c.Reply != nil && c.Request.Put != nil && c.StartUs > at.Sub(m.began).Microseconds() {
			revision = min(revision, c.Revision-1)
		}
	}
	return revision
}

// state has the keys at one revision.
type state map[string]*mvccpb.KeyValue

func (m *model) at(revision int64, prefix string) state {
	keys := state{}
	for _, e := range m.events {
		switch key := string(e.Kv.Key); {
		case e.Kv.ModRevision > revision || !strings.HasPrefix(key, prefix):
		case e.Type == mvccpb.Event_PUT:
			keys[key] = e.Kv
		default:
			delete(keys, key)
		}
	}
	return keys
}

// retained is the size of the keys at the last compaction and of all changes since.
func (m *model) retained() (bytes int) {
	for _, kv := range m.at(m.compacted, "") {
		bytes += sizeOf(kv)
	}
	for _, e := range m.events {
		if e.Kv.ModRevision > m.compacted {
			bytes += sizeOf(e.Kv)
		}
	}
	return bytes
}

// compare describes the first difference from the wanted state.
func (got state) compare(want state) error {
	for _, key := range slices.Sorted(maps.Keys(want)) {
		if !proto.Equal(got[key], want[key]) {
			return fmt.Errorf("%d keys instead of %d; %s is {%v} instead of {%v}", len(got), len(want), key, got[key], want[key])
		}
	}
	for key := range got {
		if want[key] == nil {
			return fmt.Errorf("%d keys instead of %d; %s should not exist", len(got), len(want), key)
		}
	}
	return nil
}

// rewind forgets all after a revision, from which a restored cluster continues at another.
func (m *model) rewind(revision, continues int64) {
	m.events = slices.DeleteFunc(m.events, func(e *mvccpb.Event) bool { return e.Kv.ModRevision > revision })
	m.calls = slices.DeleteFunc(m.calls, func(c *h.Call) bool { return c.Revision > revision })
	m.bumps = slices.DeleteFunc(m.bumps, func(b bump) bool { return b.to > revision })
	m.reached, m.moments, m.listings, m.compacted = continues, nil, nil, 0
	if continues > revision {
		m.bumps, m.compacted = append(m.bumps, bump{continues, continues - revision}), continues
	}
}

// skip notes that a forced recovery has raised the revision.
func (m *model) skip(raised int64) {
	m.bumps, m.reached = append(m.bumps, bump{raised, raised - m.reached}), raised
}

// check gives the calls through the revision reached to the history checker, without the gaps that bumps have left.
func (m *model) check() error {
	var record h.Record
	for _, c := range m.calls {
		own := &h.Call{Member: c.Member, Request: c.Request, StartUs: c.StartUs}
		if c.Reply != nil && c.Revision <= m.reached {
			own.EndUs, own.Revision, own.Reply = c.EndUs, c.Revision, c.Reply
		}
		record.Calls = append(record.Calls, own)
	}
	record.History = m.events
	for _, b := range slices.Backward(m.bumps) {
		record = record.WithoutGap(b.to-b.by, b.to)
	}
	return record.Check()
}

// digest replaces each long value, and the end of each long key, in a message by its length and its hash.
func digest[M proto.Message](message M) M {
	return h.Rewrite(message, func(name string, value protoreflect.Value) protoreflect.Value {
		if name == "value" && len(value.Bytes()) > 32 {
			return protoreflect.ValueOfBytes(fmt.Appendf(nil, "#%d %.8x", len(value.Bytes()), sha256.Sum256(value.Bytes())))
		}
		if name == "key" && len(value.Bytes()) > 1000 {
			return protoreflect.ValueOfBytes(fmt.Appendf(nil, "%.20s#%d %.8x", value.Bytes(), len(value.Bytes()), sha256.Sum256(value.Bytes())))
		}
		return value
	})
}

// sizeOf is the size of a record before it was digested.
func sizeOf(kv *mvccpb.KeyValue) int {
	size := len(kv.Value)
	if size > 0 && kv.Value[0] == '#' {
		fmt.Sscanf(string(kv.Value), "#%d", &size)
	}
	keySize := len(kv.Key)
	if _, end, isLong := strings.Cut(string(kv.Key), "#"); isLong {
		fmt.Sscan(end, &keySize)
	}
	return size + keySize + 64
}
