package sparkplug

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"reflect"
	"strconv"
	"testing"

	"petiole/internal/base/varint"
)

var recording = flag.String("recording", "testdata/random.jsonl", "the output of testdata/record.js to compare with")

type recorded struct {
	Birth   bool
	Hex     string
	Tags    [][5]string
	payload []byte
}

func readRecording(t testing.TB) (list []recorded) {
	file, err := os.ReadFile(*recording)
	if len(file) == 0 {
		t.Fatal("no recording:", err)
	}
	for line := range bytes.Lines(file) {
		var m recorded
		if err = json.Unmarshal(line, &m); err == nil {
			m.payload, err = hex.DecodeString(m.Hex)
		}
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, m)
	}
	return list
}

func TestReaderAgreesWithTahu(t *testing.T) {
	var b *Birth
	for line, m := range readRecording(t) {
		if m.Birth {
			b, _ = Define(m.payload)
		}
		tags, err := new(Reader).Read(b, m.payload)
		if err != nil || len(tags) != len(m.Tags) {
			t.Fatalf("line %d has %d tags, want %d: %v", line+1, len(tags), len(m.Tags), err)
		}
		for i, tag := range tags {
			want, value := m.Tags[i], string(tag.Value)
			if bits := map[string]int{"Float": 32, "Double": 64}[want[1]]; tag.Value == nil {
				value = "null"
			} else if bits > 0 { // JavaScript prints a float as a double
				value, want[2] = fmt.Sprint(strconv.ParseFloat(value, bits)), fmt.Sprint(strconv.ParseFloat(want[2], 64))
			}
			if got := [5]string{string(tag.Name), want[1], value, fmt.Sprint(tag.Time / 1e6), fmt.Sprint(tag.Historical)}; got != want {
				t.Errorf("line %d: got %q, want %q", line+1, got, want)
			}
		}
	}
}

func TestIntegersOfOtherLibraries(t *testing.T) {
	for _, c := range []struct {
		dataType    dataType
		key, number uint64
		want        string
	}{
		{1, metricInt, 1<<8 - 18, "-18"},
		{2, metricInt, 1<<16 - 18, "-18"},
		{2, metricInt, 1<<64 - 18, "-18"},
		{3, metricLong, 1<<32 - 18, "-18"},
		{4, metricInt, 1<<32 - 18, "-18"},
		{7, metricInt, 1<<64 - 1, "4294967295"},
		{8, metricInt, 1<<64 - 1, "4294967295"},
		{9, metricInt, 1, ""},
	} {
		if got := c.dataType.format(nil, field{key: c.key, number: c.number}); string(got) != c.want {
			t.Errorf("%+v gives %q", c, got)
		}
	}
}

// Values are JSON, and a stored birth reads what the original reads.
func FuzzRead(f *testing.F) {
	for list := readRecording(f); len(list) > 1; list = list[2:] {
		f.Add(list[0].payload, list[1].payload)
		f.Add(list[0].payload, list[1].payload[:99])
	}
	f.Fuzz(func(t *testing.T, birth, data []byte) {
		damaged := varint.NewReader(birth)
		new(Reader).Read(DecodeBirth(&damaged), data)
		b, err := Define(birth)
		if err != nil {
			return
		}
		stored := b.Encode(nil)
		in := varint.NewReader(stored)
		if loaded := DecodeBirth(&in); in.Failed() || in.Len() > 0 || len(stored) > b.MaxEncoded() || !reflect.DeepEqual(loaded, b) {
			t.Fatalf("%+v is loaded as %+v", b, loaded)
		}
		tags, _ := new(Reader).Read(b, data)
		for _, tag := range tags {
			if len(tag.Name) == 0 || tag.Value != nil && !tag.IsText && !json.Valid(tag.Value) {
				t.Errorf("%q has the value %q", tag.Name, tag.Value)
			}
		}
	})
}
