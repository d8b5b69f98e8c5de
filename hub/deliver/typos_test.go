package deliver

import "testing"

func TestRespelled(t *testing.T) {
	for _, c := range []struct{ bridge, written, stored, want string }{
		{"", "*.sale.>", "york.sales.tea", "*.sales.>"},
		{"", "*.pos", "york.pos.sale", "*.pos.>"},
		{"", "*.pos.*", "york.pos.sale.tea", "*.pos.>"},
		{"", "*.stock.>", "york.pos.sale", ""},
		{"", "*.pos.sale.tea", "york.pos.sale", ""},
		{"cloud", "+/sale/#", "york.sales.tea", "+/sales/#"},
		{"cloud", "+/pos/+", "york.pos.sale.tea", "+/pos/#"},
	} {
		got, ok := (&selection{bridge: c.bridge}).pattern(c.written).respelled(c.stored)
		if ok != (c.want != "") || ok && got != c.want {
			t.Errorf("%s for %s: got %q, %v; want %q", c.written, c.stored, got, ok, c.want)
		}
	}
}
