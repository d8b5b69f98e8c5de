package decimal

import (
	"math/big"
	"regexp"
	"strings"
	"testing"

	"petiole/internal/base/varint"
)

var syntax = regexp.MustCompile(`^[+-]?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]{1,3})?$`)

// reference parses with math/big. It returns nil for what is no number.
func reference(text string) *big.Rat {
	if !syntax.MatchString(text) {
		return nil
	}
	r, _ := new(big.Rat).SetString(text)
	r.Mul(r, big.NewRat(unit, 1))
	n, rest := new(big.Int).DivMod(r.Num(), r.Denom(), new(big.Int))
	if half := rest.Lsh(rest, 1).Cmp(r.Denom()); half > 0 || half == 0 && n.Bit(0) == 1 {
		n.Add(n, big.NewInt(1))
	}
	if len(new(big.Int).Abs(n).String()) > maxDigits {
		return nil
	}
	return r.SetFrac(n, big.NewInt(unit))
}

func FuzzArithmeticEqualsBig(f *testing.F) {
	const most = "99999999999999999999.999999999999999999"
	seeds := []string{"0", "-0.0", "+007.50", "5.5", "-2e0", "1E19", "5e-19", "15e-19", "-5.01e-19", "9e-20", "0e999", most, "-" + most, "0.0001" + strings.Repeat("7", 70)}
	for _, a := range seeds {
		for _, b := range seeds {
			f.Add(a, b)
		}
	}
	for _, bad := range []string{"", "-", ".5", "5.", "1e", "1e1000", "1e20", most + "5", "NaN", "0x10", "1,5", " 1", strings.Repeat("1", 65)} {
		f.Add(bad, "1")
	}
	two, _ := Parse([]byte("2"))
	f.Fuzz(func(t *testing.T, textA, textB string) {
		a, okA := Parse([]byte(textA))
		b, okB := Parse([]byte(textB))
		x, y := reference(textA), reference(textB)
		if okA != (x != nil) || okB != (y != nil) {
			t.Fatalf("parsed: %v and %v, want %v and %v", okA, okB, x, y)
		}
		if !okA || !okB {
			return
		}
		r := new(big.Rat)
		if a.Compare(b) != x.Cmp(y) || a.Within(two, b) != (r.Abs(r.Sub(x, y)).Cmp(big.NewRat(2, 1)) <= 0) {
			t.Errorf("%v and %v compare wrongly", a, b)
		}
		for _, percent := range []Number{{}, two, Whole(100), Whole(200), a.Abs()} {
			allowed := reference(percent.String())
			allowed.Abs(allowed.Mul(allowed, y)).Quo(allowed, big.NewRat(100, 1))
			if a.WithinPercent(percent, b) != (r.Abs(r.Sub(x, y)).Cmp(allowed) <= 0) {
				t.Errorf("%v and %v compare wrongly within %v%%", a, b, percent)
			}
		}
		r.Mul(y, big.NewRat(86_399_999, 1)).Add(r, x).Quo(r, big.NewRat(1000, 1))
		if got, want := string(a.Sum().PlusTimes(b, 86_399_999).FormatThousandth(nil)), strings.TrimSuffix(strings.TrimRight(r.FloatString(places+3), "0"), "."); got != want {
			t.Errorf("integral %s, want %s", got, want)
		}
		sum := a.Sum().Plus(b).Plus(a)
		r.Add(r.Add(x, y), x)
		if got, want := string(sum.Format(nil)), strings.TrimSuffix(strings.TrimRight(r.FloatString(places), "0"), "."); got != want {
			t.Errorf("sum %s, want %s", got, want)
		}
		if want, _ := r.Quo(r, big.NewRat(3, 1)).Float64(); sum.Mean(3) != want {
			t.Errorf("mean %v, want %v", sum.Mean(3), want)
		}
		stored := varint.NewReader(sum.Encode(nil))
		if Decode(&stored) != sum || stored.Failed() || stored.Len() > 0 {
			t.Error("the sum changes when it is stored")
		}
	})
}
