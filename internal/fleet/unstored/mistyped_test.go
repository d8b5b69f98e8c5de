package unstored

import (
	"testing"

	"petiole/internal/base/subject"
	"petiole/internal/nats/topic"
)

func TestNearlyIn(t *testing.T) {
	set := subject.Set{Subjects: []string{"pos.*.sale", "Plant.line1.>"}, Except: []string{"pos.test.>"}}
	for name, want := range map[string]bool{
		"pos/1/sale":       false, // it is in the set
		"POS/1/Sale":       true,
		"/pos/1/sale":      true,
		"pos/1/sale/":      true,
		"pos//1/sale":      true,
		"pos.1.sale":       true,
		"pos/1.sale":       true,
		"plant/line1/temp": true,
		"Plant/line2/temp": false,
		"pos/1/sales":      false,
		"pos/test/sale":    false,
		"POS/Test/sale":    false,
		"hmi/lamp":         false,
		"/":                false,
		"...":              false,
	} {
		if got := NearlyIn(set, string(topic.AppendSubject(nil, name))); got != want {
			t.Errorf("%s: %t, want %t", name, got, want)
		}
	}
}

func TestSkippedSubjectIsNoSlip(t *testing.T) {
	if NearlyIn(subject.Set{Subjects: []string{">"}, SkipsInternal: true}, "_private.a") {
		t.Error("an export of all topics misses one that it skips")
	}
}
