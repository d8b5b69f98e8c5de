// Package samples generates the messages of a made-up factory and shop, for the demonstration and
// for tests. They are the same in every run. As files they would add 2 MB to each program.
package samples

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"
)

// Record is one sample message.
type Record struct {
	Subject string
	Header  map[string][]string // nil if it has none
	Data    []byte
}

// begin returns the random source of a series, and the time of its first record.
func begin() (*rand.Rand, time.Time) {
	return rand.New(rand.NewPCG(20260302, 7)), time.Date(2026, 3, 2, 5, 58, 0, 0, time.UTC)
}

// pick returns one of the choices.
func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// number is a decimal with a fixed number of places, so that 21.50 stays
// 21.50.
func number(v float64, places int) json.Number {
	return json.Number(fmt.Sprintf("%.*f", places, v))
}

func stamp(t time.Time) string { return t.Format("2006-01-02T15:04:05.000Z07:00") }

// document returns v as JSON, without the escapes for HTML.
func document(v any) []byte {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		panic(err) // the samples hold only text and finite numbers
	}
	return bytes.TrimSpace(b.Bytes())
}
