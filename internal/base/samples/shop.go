package samples

import (
	"encoding/json"
	"fmt"
	"time"
)

// article is something that a shop sells.
type article struct {
	gtin  string
	name  string
	cents int
	vat   int // percent
}

var articles = []article{
	{"4012345000016", "Brötchen, Weizen", 45, 7},
	{"4012345000023", "Käse, jung, gerieben 200 g", 249, 7},
	{"4012345000030", "Müsli »Früh & fein« 750 g", 399, 7},
	{"4012345000047", "Crème fraîche 30 %", 119, 7},
	{"4012345000054", "Jalapeños, eingelegt", 199, 7},
	{"4012345000061", "Spülmittel Zitrone 500 ml", 135, 19},
	{"4012345000078", "Batterien AA, 8 Stück", 749, 19},
	{"4012345000085", "Pfand Kasten", 150, 19},
	{"4012345000092", "Smörrebröd-Aufstrich", 279, 7},
	{"4012345000108", "Tragetasche, groß", 25, 19},
}

// Sales returns 1,500 receipts in JSON, on till.SHOP.REGISTER.KIND. The header Nats-Msg-Id has the
// receipt's number.
func Sales() []Record {
	r, at := begin()
	rows := make([]Record, 1500)
	for i := range rows {
		at = at.Add(time.Duration(1+r.IntN(40)) * time.Second)
		shop, register := pick(r, "koeln-03", "muenchen-11", "zuerich-02"), 1+r.IntN(6)
		kind := pick(r, "bon", "bon", "bon", "bon", "bon", "bon", "storno", "retoure")
		type item struct {
			GTIN  string      `json:"gtin"`
			Name  string      `json:"artikel"`
			Count int         `json:"menge"`
			Price json.Number `json:"preis"`
			VAT   int         `json:"mwst"`
		}
		items := make([]item, 1+min(r.IntN(12), r.IntN(30)))
		total := 0
		for j := range items {
			a := pick(r, articles...)
			n := 1 + r.IntN(4)
			total += n * a.cents
			items[j] = item{a.gtin, a.name, n, number(float64(a.cents)/100, 2), a.vat}
		}
		if kind != "bon" {
			total = -total
		}
		data := document(struct {
			Time  string      `json:"zeit"`
			Staff string      `json:"kasse_von"`
			Items []item      `json:"positionen"`
			Total json.Number `json:"summe"`
			Paid  string      `json:"bezahlt"`
		}{stamp(at), pick(r, people...), items, number(float64(total)/100, 2), pick(r, "bar", "karte", "karte", "gutschein")})
		rows[i] = Record{
			Subject: fmt.Sprintf("till.%s.kasse-%d.%s", shop, register, kind),
			Header:  map[string][]string{"Nats-Msg-Id": {fmt.Sprintf("%s/%d/%06d", shop, register, i+1)}},
			Data:    data,
		}
	}
	return rows
}
