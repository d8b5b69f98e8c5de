package plan

import (
	"fmt"
	"strings"
	"testing"
)

func TestRawToIsChecked(t *testing.T) {
	export := func(subject, to, rule, rawTo string) Export {
		return Export{Subjects: []string{subject}, To: to, Reduce: rule, RawTo: rawTo}
	}
	both := export("a.>", "A", "changes", "RAW")
	for _, c := range []struct {
		exports []Export
		want    string
	}{
		{[]Export{both, export("b.>", "B", "changes", "RAW2"), export("c.>", "C", "", "")}, "<nil>"},
		{[]Export{export("a.>", "A", "", "RAW")}, "needs a rule"},
		{[]Export{export("a.>", "A", "changes", "A")}, "the rule's results"},
		{[]Export{export("a.>", "A", "changes", "KV_A")}, "a bucket"},
		{[]Export{export("a.>", "A", "changes", "A/raw")}, "raw_to: "},
		{[]Export{both, export("b.>", "RAW", "", "")}, "the same stream"},
		{[]Export{{Stream: "S", To: "RAW"}, both}, "the same stream"},
		{[]Export{both, export("b.>", "B", "changes", "RAW")}, "the same stream"},
		{[]Export{both, export("b.>", "B", "changes", "A")}, "the same stream"},
		{[]Export{both, export("a.>", "B", "", "")}, "overlaps"},
	} {
		if got := fmt.Sprint((&Plan{Exports: c.exports}).Validate()); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s, want %s", c.exports, got, c.want)
		}
	}
}

func TestReceiptsBypassNoRule(t *testing.T) {
	p := Plan{Exports: []Export{{Subjects: []string{"plant.>"}, To: "TEMPS", Reduce: "every=1h"}}}
	p.AddOrders(OrdersImport("orders.gw", Orders{To: "cmd.{user}.>", Within: "3d"}))
	if warnings := p.RuleBypasses(); len(warnings) > 0 {
		t.Errorf("got %q", warnings)
	}
}
