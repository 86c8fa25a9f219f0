package main

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// openLoop makes calls at a fixed rate, whether or not earlier ones have been
// answered. Latency counts from when a call was due. The clients of a closed
// loop wait while a server stalls, and so see one slow call where callers who
// do not know of each other would have seen hundreds.
type openLoop struct {
	// addr is one address, or several with commas between them. The connections are spread over them.
	addr  string
	conns int
	// rate is how many calls are due in a second.
	rate     float64
	duration time.Duration
	// next makes the call that is due then. The body is used before the next one.
	next func(due time.Time) (path string, body []byte)
	// answered, if set, gets each call that has succeeded. Connections call it concurrently.
	answered func(due time.Time, took time.Duration)
}

// unansweredFor is how long the last calls may take.
const unansweredFor = 30 * time.Second

// lane is one connection of an open loop: one goroutine writes calls as they
// become due, another reads replies.
type lane struct {
	// mu guards all but the receiving side of the connection.
	mu     sync.Mutex
	c      *conn
	due    map[uint32]time.Time
	open   *sync.WaitGroup
	hist   histogram
	errors int64
	first  string
	// answered is that of the loop.
	answered func(due time.Time, took time.Duration)
}

func (l *lane) data(uint32, []byte) {}

func (l *lane) end(stream uint32, status int, message string) {
	due, ok := l.due[stream]
	if !ok {
		return
	}
	delete(l.due, stream)
	if status == 0 {
		took := time.Since(due)
		l.hist.add(took)
		if l.answered != nil {
			l.answered(due, took)
		}
	} else {
		l.errors++
		l.first = fmt.Sprintf("status %d: %s", status, message)
	}
	l.open.Done()
}

func (l *lane) call(due time.Time, path string, body []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.open.Add(1)
	l.due[l.c.call(path, body)] = due
}

func (l *lane) flush() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.c.flush()
}

func (l *lane) read() error {
	for {
		f, err := l.c.receive(l.flush)
		if err != nil {
			return err
		}
		l.mu.Lock()
		err = l.c.handle(f)
		l.mu.Unlock()
		if err != nil {
			return err
		}
	}
}

// run makes the calls, until the time is over or stop is set, and waits for
// all answers.
func (o *openLoop) run(stop *atomic.Bool) (*result, error) {
	var open sync.WaitGroup
	lanes := make([]*lane, o.conns)
	errs := make(chan error, o.conns)
	addrs := strings.Split(o.addr, ",")
	for i := range lanes {
		l := &lane{answered: o.answered, due: map[uint32]time.Time{}, open: &open}
		c, err := dial(addrs[i%len(addrs)], l)
		if err != nil {
			return nil, err
		}
		defer c.close()
		// Should both sides wait for the other to read, that is an error and no hang.
		if err := c.net.SetDeadline(time.Now().Add(o.duration + unansweredFor)); err != nil {
			return nil, err
		}
		l.c, lanes[i] = c, l
		go func() { errs <- l.read() }()
	}
	begin := time.Now()
	if err := o.pace(begin, lanes, stop); err != nil {
		return nil, err
	}
	answered := make(chan struct{})
	go func() { open.Wait(); close(answered) }()
	select {
	case <-answered:
	case err := <-errs:
		return nil, err
	case <-time.After(unansweredFor):
		return nil, fmt.Errorf("calls are unanswered %v after the last one was due", unansweredFor)
	}
	r := &result{elapsed: time.Since(begin)}
	for _, l := range lanes {
		l.mu.Lock()
		r.hist.merge(&l.hist)
		r.errors += l.errors
		if r.first == "" {
			r.first = l.first
		}
		l.mu.Unlock()
	}
	return r, nil
}

// pace writes each call when it is due, to one connection after the other.
func (o *openLoop) pace(begin time.Time, lanes []*lane, stop *atomic.Bool) error {
	// It sleeps in the kernel, which is more exact than the timers of the runtime.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for n := 0; ; {
		due := begin.Add(time.Duration(float64(n) / o.rate * float64(time.Second)))
		if due.Sub(begin) >= o.duration || stop.Load() {
			return flushAll(lanes)
		}
		if wait := time.Until(due); wait > 0 {
			if err := flushAll(lanes); err != nil {
				return err
			}
			sleep(wait)
			continue
		}
		path, body := o.next(due)
		lanes[n%len(lanes)].call(due, path, body)
		n++
	}
}

func flushAll(lanes []*lane) error {
	for _, l := range lanes {
		if err := l.flush(); err != nil {
			return err
		}
	}
	return nil
}
