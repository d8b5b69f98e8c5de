package memtable

import (
	"strconv"
	"testing"
)

// The Bloom filter contains all added names, and has few false positives.
func TestFilter(t *testing.T) {
	var f bloomFilter
	const n = 400_000 // enough names to fill two parts of the filter and start a third
	for i := range n {
		f.add("known." + strconv.Itoa(i))
	}
	for i := range n {
		if !f.has("known." + strconv.Itoa(i)) {
			t.Fatalf("it does not know name %d", i)
		}
	}
	wrong := 0
	for i := range n {
		if f.has("other." + strconv.Itoa(i)) {
			wrong++
		}
	}
	if wrong > n/20 {
		t.Errorf("it claims to know %d of %d others", wrong, n)
	}
	if parts := len(f.parts); parts != 3 {
		t.Errorf("%d parts, want 3", parts)
	}
}

// A full Bloom filter stops growing, and still contains every name.
func TestFullFilter(t *testing.T) {
	f := bloomFilter{parts: make([]bloomPart, filterParts)}
	for i := range f.parts {
		f.parts[i] = make(bloomPart, 1)
	}
	for i := range 1000 {
		name := strconv.Itoa(i)
		if f.add(name); !f.has(name) {
			t.Fatalf("it does not know %s", name)
		}
	}
	if len(f.parts) != filterParts {
		t.Errorf("%d parts, want %d", len(f.parts), filterParts)
	}
}
