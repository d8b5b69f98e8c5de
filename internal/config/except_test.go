package config

import (
	"strings"
	"testing"
)

const (
	widePlant = `{ subjects: "plant.>", except: "plant.vib.>", to: PLANT }`
	narrowVib = `{ subjects: "plant.vib.>", to: VIB, reduce: "every=1m" }`
)

func TestExceptionsThatDoNotFit(t *testing.T) {
	for exports, want := range map[string]string{
		`{ stream: A, except: a.b }`:                       "a stream is exported whole",
		`{ subjects: "a.>", except: "b.>", to: A }`:        "is no part of",
		`{ subjects: ["a.b", c], except: "a.>", to: A }`:   "leaves nothing of",
		`{ subjects: "a.>", except: "a..b", to: A }`:       "except",
		widePlant + `, { subjects: "plant.*.x", to: X }`:   "overlap",
		`{ subjects: "plant.>", to: PLANT }, ` + narrowVib: "`except`",
	} {
		if _, err := loadExports(t, exports); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", exports, err, want)
		}
	}
}

func TestExceptionsOfFileAndPlan(t *testing.T) {
	const both, whole = widePlant + "," + narrowVib, `{ subjects: "plant.>", to: PLANT }`
	for _, c := range []struct {
		own, planned, want string
		refused            int
	}{
		{"", both, "plant.> except plant.vib.>; plant.vib.>", 0},
		{both, both, "plant.> except plant.vib.>; plant.vib.>", 0},
		{widePlant, narrowVib, "plant.> except plant.vib.>; plant.vib.>", 0},
		{narrowVib, widePlant, "plant.vib.>; plant.> except plant.vib.>", 0},
		{`{ subjects: [plant.a, pos], to: PLANT }`, widePlant, "plant.>, pos except plant.vib.>", 0},
		{widePlant, whole, "plant.> except plant.vib.>", 1},
		{whole, both, "plant.>", 2},
		{`{ subjects: plant.vib.a, to: PLANT }`, widePlant, "plant.vib.a", 1},
	} {
		own, err := loadExports(t, c.own)
		other, otherErr := loadExports(t, c.planned)
		if err != nil || otherErr != nil {
			t.Fatal(err, otherErr)
		}
		p := PlanOf(other.Exports)
		planned, err := ParseExports(p.Exports)
		if err != nil || p.Validate() != nil {
			t.Fatal(err, p.Validate())
		}
		refused := own.Join(JoinedFile, nil, planned)
		var sets []string
		for _, e := range own.Exports {
			sets = append(sets, e.Set().String())
		}
		if got := strings.Join(sets, "; "); got != c.want || len(refused) != c.refused {
			t.Errorf("%s with the plan %s: got %s, and %v", c.own, c.planned, got, refused)
		}
	}
}
