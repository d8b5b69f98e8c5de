package frame

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"

	"petiole/internal/jetstream/exportdata"
)

// reading returns a typical sensor message: a few digits differ from the previous one.
func reading(r *rand.Rand, i int) []byte {
	return fmt.Appendf(nil, `{"ts":"2026-03-14T09:%02d:%02d.%03dZ","line":4,"temp":%.2f,"bar":%.2f,"rpm":%d,"state":"run"}`,
		i/60%60, i%60, r.IntN(1000), 60+5*r.Float64(), 6+r.Float64(), 470+r.IntN(50))
}

// Batches of any size survive encoding and decoding, and typical sensor messages take few bytes.
func TestBriefBatches(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var b Builder
	b.SetBrief(true)
	var wire []byte
	var want []string
	next, chain := uint64(7), exportdata.Seed(exportdata.UID{1}, 1, 7)
	var sizes []int
	for i := range 500 {
		b.Reset(3, 1, 7, next, chain)
		before := len(wire)
		for range 1 + r.IntN(3)*r.IntN(3) {
			data := reading(r, i)
			if i%50 == 49 { // does not fit into a brief frame
				data = make([]byte, 5000)
			}
			b.Msg(1_770_000_000_000_000_000+int64(i)*1_000_000_000+int64(r.IntN(1e6)), "plant.press."+fmt.Sprint(i%3), nil, data)
			want = append(want, string(data))
		}
		if i%10 == 3 {
			b.Gap(b.Through()+uint64(1+r.IntN(5)), exportdata.GapDeleted)
		}
		wire = b.AppendFrames(wire, true)
		if msgs, _, _, _ := b.Counts(); msgs == 1 && i%50 != 49 && i > 50 {
			sizes = append(sizes, len(wire)-before)
		}
		next, chain = b.End().Through+1, b.End().Chain
	}
	rd := NewReader(bytes.NewReader(wire), 1<<20)
	rd.Brief = true
	var d Decoder
	var got []string
	var bt Batch
	brief, last := 0, uint64(6)
	for {
		typ, content, err := rd.Next(nil)
		if err == io.EOF {
			break
		}
		if err == nil && typ == TypeBrief {
			brief++
			_, err = d.Brief(content, nil, &bt)
		} else if err == nil {
			err = d.Batch(content, &bt)
		}
		if err != nil || bt.First != last+1 || bt.Offer != 3 || bt.Base != 7 {
			t.Fatalf("%v: %+v", err, bt)
		}
		last = bt.Through
		for _, m := range bt.Msgs {
			got = append(got, string(m.Data))
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) || last != next-1 || bt.Chain != chain {
		t.Errorf("%d messages arrived of %d, up to %d of %d", len(got), len(want), last, next-1)
	}
	sum := 0
	for _, n := range sizes {
		sum += n
	}
	if mean := sum / len(sizes); brief < 480 || mean > 45 {
		t.Errorf("%d brief batches of 500, %d bytes for one message", brief, mean)
	}
}

func TestBriefRefuses(t *testing.T) {
	var b Builder
	b.SetBrief(true)
	b.Reset(1, 1, 1, 1, exportdata.Seed(exportdata.UID{}, 1, 1))
	b.Msg(1, "s", nil, []byte("one"))
	first := b.AppendFrames(nil, false)
	b.Reset(1, 1, 1, 2, b.End().Chain)
	b.Msg(2, "s", nil, []byte("two"))
	second := b.AppendFrames(nil, false)
	if second[0]&0x80 == 0 {
		t.Fatal("the second batch is not brief")
	}
	_, content, err := NewReader(bytes.NewReader(first), 0).Next(nil)
	if err != nil {
		t.Fatal(err)
	}
	var bt Batch
	if _, err := new(Decoder).Brief(second[briefHeader:], nil, &bt); err == nil {
		t.Error("a brief batch is taken without one before")
	}
	for i := range second[briefHeader:] {
		bad := bytes.Clone(second[briefHeader:])
		bad[i] ^= 0x41
		var d Decoder
		if err := d.Batch(content, &bt); err != nil {
			t.Fatal(err)
		}
		// A changed byte may still decode to the same message, if it only makes the delta decoder
		// copy identical bytes from another offset. Any other result must be an error.
		if _, err := d.Brief(bad, nil, &bt); err == nil && (len(bt.Msgs) != 1 || string(bt.Msgs[0].Data) != "two" || bt.Msgs[0].Time != 2) {
			t.Errorf("taken with byte %d changed: %+v", i, bt)
		}
	}
	if _, _, err := NewReader(bytes.NewReader(second), 0).Next(nil); err == nil {
		t.Error("a brief frame is taken by who does not allow them")
	}
	a, err := DecodeAck(AppendAck(nil, 5, &Position{Through: 1 << 40, Chain: exportdata.Chain{1, 2, 3, 4, 5}})[briefHeader:])
	if err != nil || a != (Ack{Offer: 5, Through: 1 << 40, Tag: [4]byte{1, 2, 3, 4}}) {
		t.Errorf("%+v, %v", a, err)
	}
	if _, err := DecodeAck([]byte{1, 2, 3, 4, 0, 0}); err == nil {
		t.Error("an acknowledgement of offer 0 is taken")
	}
}

// Any content survives a round trip within the size bound, and no input crashes the decoder.
func FuzzDelta(f *testing.F) {
	f.Add([]byte(`{"a":1}{"a":2}{"a":33}`), uint8(7))
	f.Add(bytes.Repeat([]byte("ab"), 3000), uint8(200))
	f.Fuzz(func(t *testing.T, data []byte, step uint8) {
		var e deltaEncoder
		var d deltaDecoder
		for rest := data; len(rest) > 0; {
			n := min(len(rest), 1+int(step)*11)
			coded := e.append(nil, rest[:n])
			if len(coded) > n+n/5+4 {
				t.Fatalf("%d bytes were coded in %d", n, len(coded))
			}
			got, err := d.append(nil, coded)
			if err != nil || !bytes.Equal(got, rest[:n]) {
				t.Fatalf("%q came back as %q, %v", rest[:n], got, err)
			}
			rest = rest[n:]
		}
		for rest := data; len(rest) > 0; rest = rest[min(len(rest), 1+int(step)):] {
			if out, err := d.append(nil, rest); err == nil && len(out) > maxDelta {
				t.Fatalf("%d bytes decoded", len(out))
			}
		}
	})
}

func BenchmarkBrief(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 2))
	var bd Builder
	bd.SetBrief(true)
	data := make([][]byte, 256)
	for i := range data {
		data[i] = reading(r, i)
	}
	var wire []byte
	next, chain := uint64(1), exportdata.Chain{}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		bd.Reset(1, 1, 1, next, chain)
		bd.Msg(int64(i), "plant.press.7", nil, data[i%256])
		wire = bd.AppendFrames(wire[:0], true)
		next, chain = bd.End().Through+1, bd.End().Chain
	}
}
