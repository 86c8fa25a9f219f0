package main

import (
	"encoding/xml"
	"strings"
	"testing"
)

func TestScaleShowsEachSizeAndMarksWhatWasNotMeasured(t *testing.T) {
	r := &scaleResults{settings: &scaleSettings{sizes: []int{10, 100}, value: 256}}
	r.noting(smallTable, "etcd", 10)(rowDisk, 0.8412)
	r.noting(smallTable, "rusd redb", 10)(rowDisk, 0)
	r.noting(smallTable, "rusd redb", 100)(rowDisk, 1234.4)
	want := `
| 256-byte values: 10, then 100 keys | etcd | rusd redb |
|---|---:|---:|
| disk, GB | 0.841, - | 0, 1234 |
`
	if got := r.markdown("here"); !strings.HasSuffix(got, want) {
		t.Errorf("the table is\n%s", got)
	}
	chart := r.svg()
	if err := xml.Unmarshal([]byte(chart), new(struct{})); err != nil || !strings.Contains(chart, `points="50.0,170.0 250.0,30.0"`) {
		t.Errorf("%v in the chart\n%s", err, chart)
	}
}

func TestScaleRefusesSizesThatTheDiskCannotHold(t *testing.T) {
	err := scale([]string{"-dir", t.TempDir(), "-large-keys", "1000000000000"})
	if err == nil || !strings.Contains(err.Error(), "GB free, and these sizes need") {
		t.Errorf("got %v", err)
	}
}
