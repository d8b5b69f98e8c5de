package report

import (
	"bytes"
	"math"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/frame"
	"petiole/sync/transfer"
)

func TestAbsurdQuestionsAreIgnored(t *testing.T) {
	now := time.Now()
	for _, data := range [][]byte{nil, make([]byte, 15), bytes.Repeat([]byte{0x7f}, 16), encodeQuestion(now, time.Time{}), encodeQuestion(time.Time{}, now)} {
		if _, _, ok := decodeQuestion(data); ok {
			t.Errorf("%x is accepted", data)
		}
	}
}

func TestNoMarkReachesBeyondItsQuestion(t *testing.T) {
	now := time.Now().Round(0).UTC()
	a, future := answers{asked: now}, now.Add(time.Hour)
	a.accept(nil, now)
	a.accept(&watermarks{Asked: now, Through: future, Mistimed: future, Offers: map[int]uint32{-1: 0, 1: 0, 1 << 30: 0}}, now)
	a.accept(&watermarks{Asked: future, Through: future, Offers: map[int]uint32{1: 0}}, now)
	if len(a.byExport) != 1 || a.byExport[1].Watermark != (fleet.Watermark{Asked: now, Through: now, Mistimed: now}) {
		t.Errorf("got %v", a.byExport)
	}
}

func TestMarksOfAllExportsFitReports(t *testing.T) {
	now := time.Now()
	all := transfer.Answer{Asked: now, Through: now, Mistimed: now, Offer: math.MaxUint32}
	for row := range frame.MaxOffers {
		all.Rows = append(all.Rows, row)
	}
	var a answers
	for _, sent := range watermarkDocuments([]transfer.Answer{all}, true, &periodLists{}) {
		var got document
		if err := got.unmarshal(sent.encode()); err != nil {
			t.Fatal(err)
		}
		a.accept(got.Watermarks, now)
	}
	if len(a.byExport) != frame.MaxOffers || !a.final.Equal(now) {
		t.Errorf("%d marks, final at %v", len(a.byExport), a.final)
	}
}
