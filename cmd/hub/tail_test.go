package main

import (
	"strings"
	"testing"
	"time"

	"petiole/hub/tail"
)

func TestTailKeepsPayloadsHarmless(t *testing.T) {
	now := time.Date(2027, 1, 3, 12, 41, 7, 0, time.UTC)
	var out strings.Builder
	view := tailView{out: &out}
	err := view.write(now, &tail.Page{Messages: []tail.Message{
		{Time: now.AddDate(0, 0, -1), Edge: "york", Subject: "a", Text: "\x1b[2J\n"},
		{Time: now, Edge: "leeds", Subject: "a.b", Text: strings.Repeat("é", 1<<19)},
		{Time: now, Subject: "\a", Binary: []byte(strings.Repeat("\xff", 99))},
	}})
	want := `2027-01-02 12:41:07  york   a    \x1b[2J\n
12:41:07  leeds  a.b  ` + strings.Repeat("é", 200) + `... (1.0 MiB)
12:41:07  -      \a   (binary, 99 B)` + strings.Repeat(" ff", 16) + "\n"
	if err != nil || out.String() != want {
		t.Errorf("%v:\n%.2000s", err, &out)
	}
}
