package samples

import (
	"reflect"
	"testing"
	"unicode/utf8"

	"petiole/internal/base/subject"
)

func TestSamplesAreValidAndVaried(t *testing.T) {
	readings, sales := Readings(), Sales()
	if !reflect.DeepEqual(readings, Readings()) || !reflect.DeepEqual(sales, Sales()) {
		t.Error("a second call returned other samples")
	}
	if len(readings) != 3000 || len(sales) != 1500 {
		t.Errorf("%d readings and %d sales", len(readings), len(sales))
	}
	var headers, empty, large, binary int
	for _, r := range append(readings, sales...) {
		if !subject.ValidLiteral(r.Subject) {
			t.Errorf("%q is no subject", r.Subject)
		}
		if len(r.Header) > 0 {
			headers++
		}
		switch n := len(r.Data); {
		case n == 0:
			empty++
		case n > 8192:
			large++
		}
		if !utf8.Valid(r.Data) {
			binary++
		}
	}
	if headers < 1500 || empty < 10 || large < 5 || binary < 10 {
		t.Errorf("too uniform: %d with headers, %d empty, %d large, %d binary", headers, empty, large, binary)
	}
}
