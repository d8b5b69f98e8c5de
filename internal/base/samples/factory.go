package samples

import (
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"time"
)

// quantity is something that a machine measures.
type quantity struct {
	name, unit   string
	mean, spread float64
	places       int
}

var quantities = []quantity{
	{"temperatur", "°C", 74, 9, 2},
	{"druck", "bar", 6.2, 0.4, 3},
	{"drehzahl", "min⁻¹", 1480, 35, 0},
	{"durchfluss", "m³/h", 12.5, 2, 3},
	{"leistung", "kW", 37, 11, 2},
	{"feuchte", "%", 46, 6, 1},
	{"schwingung", "mm/s", 1.8, 0.7, 4},
}

var (
	halls    = []string{"halle-1", "halle-2", "lackiererei", "haerterei"}
	machines = []string{"presse-03", "presse-07", "fraese-12", "ofen-2", "roboter-21", "foerderband-5"}
	people   = []string{"Jürgen Großmann", "Zoë Bäcker", "Łukasz Nowak", "Håkon Østby", "Ana Peña"}
	notes    = []string{"Werkzeug gewechselt", "Öl nachgefüllt", "Störung quittiert: Überdruck", "Übergabe ohne Befund", "Maßprüfung außer Toleranz (+0,07 mm)"}
)

// Readings returns 3,000 messages on plant.HALL.MACHINE.QUANTITY. Most are measurements in JSON, of
// 80 to 250 bytes. The others are spectra of 3 KiB, shift logs in CSV, pictures of 2 to 16 KiB, and
// empty heartbeats. Some headers have control characters.
func Readings() []Record {
	r, at := begin()
	rows := make([]Record, 3000)
	for i := range rows {
		at = at.Add(time.Duration(20+r.IntN(900)) * time.Millisecond)
		hall, machine, q := pick(r, halls...), pick(r, machines...), pick(r, quantities...)
		row := Record{Subject: strings.Join([]string{"plant", hall, machine, q.name}, ".")}
		if r.IntN(5) == 0 {
			row.Header = map[string][]string{"Quelle": {fmt.Sprintf("sps-%02d", r.IntN(24))}}
			if r.IntN(4) == 0 {
				// A raw sensor frame as some gateways pass it on: control
				// characters, but neither CR nor LF, which end a header.
				raw := []rune{0x01, rune(0x80 + r.IntN(0x80)), '\t', rune(0x20 + r.IntN(0x5e)), 0x7f, 'ÿ'}
				row.Header["X-Rohwert"] = []string{"~" + string(raw) + "~", fmt.Sprintf("%016x", r.Uint64())}
			}
		}
		switch {
		case i%150 == 149:
			row.Subject = "plant." + hall + "." + machine + ".herzschlag"
			row.Data = []byte{}
		case i%90 == 89:
			data := make([]byte, 2048+r.IntN(14*1024))
			for j := range data {
				data[j] = byte(r.Uint32())
			}
			row.Subject, row.Data = "plant."+hall+".kamera-1.bild", data
		case i%60 == 59:
			row.Subject, row.Data = "plant."+hall+".schicht.protokoll", []byte(shiftLog(r, at))
		case i%40 == 39:
			bins := make([]json.Number, 256)
			for j := range bins {
				bins[j] = number(math.Abs(r.NormFloat64())/float64(1+j), 6)
			}
			row.Subject = "plant." + hall + "." + machine + ".spektrum"
			row.Data = document(struct {
				Time string        `json:"zeit"`
				Rate int           `json:"abtastrate_hz"`
				Bins []json.Number `json:"betraege"`
			}{stamp(at), 12800, bins})
		default:
			row.Data = document(struct {
				Time    string      `json:"zeit"`
				Machine string      `json:"maschine"`
				Value   json.Number `json:"wert"`
				Unit    string      `json:"einheit"`
				State   string      `json:"zustand"`
				Counter uint32      `json:"takt"`
			}{stamp(at), machine, number(q.mean+float64(q.spread*r.NormFloat64()), q.places), q.unit, pick(r, "läuft", "läuft", "läuft", "rüstet", "gestört"), r.Uint32N(4_000_000)})
		}
		rows[i] = row
	}
	return rows
}

// shiftLog is a block of CSV as a terminal on the shop floor exports it, with
// semicolons and decimal commas.
func shiftLog(r *rand.Rand, at time.Time) string {
	var b strings.Builder
	b.WriteString("Zeit;Person;Maschine;Bemerkung;Stück;Ausschuss\r\n")
	for range 3 + r.IntN(22) {
		at = at.Add(time.Duration(r.IntN(1500)) * time.Second)
		fmt.Fprintf(&b, "%s;%s;%s;%s;%d;%s\r\n", at.Format("02.01.2006 15:04"), pick(r, people...), pick(r, machines...), pick(r, notes...), r.IntN(900), strings.Replace(fmt.Sprintf("%.1f", r.Float64()*4), ".", ",", 1))
	}
	return b.String()
}
