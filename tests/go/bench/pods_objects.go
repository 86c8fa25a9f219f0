package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
)

// podVersions are those of a pod that is created, bound, started and ready.
const podVersions = 4

// ownByte stands for a byte that differs between the pods of a workload.
const ownByte = '~'

var podWords = strings.Fields(`account agent audit backend batch billing broker bucket catalog channel cluster config
	driver edge export filter frontend graph health image ingest ledger limit listen media notify offset origin
	partition policy profile proxy quota replica report route sample schema session stream tenant topic upload window`)

// workload has the versions of a pod of about 15 kB. As in a real one, most of it is the environment of its containers,
// once as protobuf and once as the JSON of the managed fields.
type workload [podVersions][]byte

// podWorkloads reads the workloads from a file, or generates so many if the path is empty.
func podWorkloads(path string, count int) (workloads []workload, err error) {
	if path == "" {
		rnd := rand.New(rand.NewPCG(1, 1))
		for range count {
			workloads = append(workloads, newWorkload(rnd))
		}
		return workloads, nil
	}
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(content, &workloads); err != nil || len(workloads) == 0 {
		return nil, errors.Join(fmt.Errorf("%s is not a list of workloads: see -h", path), err)
	}
	return workloads, nil
}

func newWorkload(rnd *rand.Rand) (w workload) {
	words := func(count int, between string) string {
		chosen := make([]string, count)
		for i := range chosen {
			chosen[i] = podWords[rnd.IntN(len(podWords))]
		}
		return strings.Join(chosen, between)
	}
	own := func(count int) string { return strings.Repeat(string(ownByte), count) }
	pair := func(to *bytes.Buffer, name, value string) {
		fmt.Fprintf(to, ":%c\n%c%s\x12%c%s", len(name)+len(value)+4, len(name), name, len(value), value)
	}
	var meta, managed, spec, status bytes.Buffer
	pair(&meta, words(2, "-")+own(5), own(32))
	for range 12 {
		label := words(2, "-")
		pair(&meta, label, words(1+rnd.IntN(6), "-"))
		fmt.Fprintf(&managed, `"f:%s":{},`, label)
	}
	for range 2 + rnd.IntN(2) {
		name := words(1, "")
		image := fmt.Sprintf("images.example/%s@sha256:%x%x%x%x", name, rnd.Uint64(), rnd.Uint64(), rnd.Uint64(), rnd.Uint64())
		pair(&spec, name, image)
		pair(&status, image, "containerd://"+own(64))
		fmt.Fprintf(&managed, `"k:{\"name\":\"%s\"}":{".":{},"f:image":{},"f:resources":{},"f:env":{`, name)
		for n := range 30 + rnd.IntN(24) {
			variable := fmt.Sprint(strings.ToUpper(words(3, "_")), n)
			pair(&spec, variable, words(1+rnd.IntN(4), "-"))
			fmt.Fprintf(&managed, `"k:{\"name\":\"%s\"}":{".":{},"f:name":{},"f:value":{}},`, variable)
		}
	}
	for version, condition := range []string{"Pending", "PodScheduled", "Initialized", "Ready"} {
		fmt.Fprintf(&managed, `"k:{\"type\":\"%s\"}":{".":{},"f:lastTransitionTime":{},"f:status":{},"f:type":{}},`, condition)
		pair(&spec, condition, own(8))
		if condition == "Initialized" {
			spec.Write(status.Bytes())
		}
		w[version] = bytes.Join([][]byte{[]byte("k8s\x00\n\t\n\x02v1\x12\x03Pod"), meta.Bytes(), managed.Bytes(), spec.Bytes()}, nil)
	}
	return w
}

// pod overwrites buffer with a version of one of the workload's pods.
func (w workload) pod(buffer []byte, number, version int) []byte {
	buffer = append(buffer[:0], w[version]...)
	rnd := rand.NewPCG(uint64(number), 1)
	for rest := buffer; ; {
		at := bytes.IndexByte(rest, ownByte)
		if at < 0 {
			return buffer
		}
		rest[at], rest = "0123456789abcdef"[rnd.Uint64()%16], rest[at+1:]
	}
}
