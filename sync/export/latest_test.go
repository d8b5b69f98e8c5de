package export

import "testing"

func TestInheritLatest(t *testing.T) {
	pos, message, began := Spec{Subjects: []string{"pos.>"}}, latest{Time: 5, Some: true}, latest{Time: 5}
	for name, c := range map[string]struct {
		from, to          Spec
		former, own, want latest
	}{
		"another target":        {pos, pos, latest{Acked: 9, Time: 5, Some: true}, latest{}, message},
		"never a message":       {pos, pos, began, latest{}, began},
		"a stream":              {Spec{Stream: "A"}, Spec{Stream: "A"}, message, latest{}, message},
		"back to the first one": {pos, pos, message, latest{Acked: 2, Time: 3, Some: true}, latest{Acked: 2, Time: 5, Some: true}},
		"a newer message":       {pos, pos, message, latest{Time: 7, Some: true}, latest{Time: 7, Some: true}},
		"its first message":     {pos, pos, began, latest{Time: 7, Some: true}, latest{Time: 7, Some: true}},
		"other subjects":        {pos, Spec{Subjects: []string{"log.>"}}, message, latest{}, latest{}},
		"another stream":        {Spec{Stream: "A"}, Spec{Stream: "B"}, message, latest{}, latest{}},
		"another account":       {Spec{Stream: "A"}, Spec{Stream: "A", Account: "X"}, message, latest{}, latest{}},
	} {
		r := &record{Spec: c.to, Latest: c.own}
		inheritLatest([]*record{r, {Spec: c.from, Latest: c.former, retired: true}})
		if r.Latest != c.want {
			t.Errorf("%s: %+v, want %+v", name, r.Latest, c.want)
		}
	}
}
