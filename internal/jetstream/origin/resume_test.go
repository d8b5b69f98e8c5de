package origin

import (
	"testing"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
)

// The source has read 30 messages in epoch 1, and after a restore to 10 has come to 20 in epoch 2.
func TestResume(t *testing.T) {
	read := history.List{{ID: 1}, {ID: 2, Last: 10}}
	seen := history.OfIdentity("former").Through(7).With(read[:1].Through(30)).With(read.Through(20))
	forkAt := func(seq uint64) history.List { return history.List{read[0], read[1], {ID: 3, Last: seq}} }
	for name, x := range map[string]struct {
		Contact
		through, doubtful uint64
	}{
		"a restart":                      {Contact{Identity: "x", Epochs: forkAt(25), Checked: 20}, 20, 0},
		"a fork that no timestamp shows": {Contact{Identity: "x", Epochs: forkAt(15), Checked: 20, Witness: 12}, 15, 0},
		"an epoch began while it read":   {Contact{Identity: "x", Epochs: forkAt(15), Checked: 20, Witness: 20}, 20, 0},
		"a fork within an epoch":         {Contact{Identity: "x", Epochs: read, Checked: 15}, 15, 5},
		"the first history returns":      {Contact{Identity: "x", Epochs: history.List{{ID: 1}, {ID: 3, Last: 35}}, Checked: 10}, 30, 0},
		"an empty image, a late clock":   {Contact{Identity: "x", Epochs: history.List{{ID: 3}}, Checked: 19}, 0, 0},
		"an old backup with timestamps":  {Contact{Identity: "x", Epochs: history.List{{ID: 3, Last: 5}}, Checked: 5}, 5, 0},
		"a return without epochs":        {Contact{Identity: "former"}, 0, 7},
		"another stream":                 {Contact{Identity: "y", Epochs: history.List{{ID: 3, Last: 5}}}, 0, 0},
	} {
		x.Position, x.Read, x.Seen, x.Last = command.CopyPosition{Origin: "x", Through: 20}, read, seen, 50
		if through, doubtful := x.Resume(); through != x.through || doubtful != x.doubtful {
			t.Errorf("%s: continues after %d and doubts %d, want %d and %d", name, through, doubtful, x.through, x.doubtful)
		}
	}
}
