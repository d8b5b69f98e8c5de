package api

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestSubjectTotalsAreWrittenLikeAMap(t *testing.T) {
	list := SubjectTotals{{"a.<b>", 1}, {"b.\"ü\"", 1 << 60}, {"c.\xff", 3}}
	want, err := json.Marshal(map[string]uint64{"a.<b>": 1, "b.\"ü\"": 1 << 60, "c.\xff": 3})
	if err != nil {
		t.Fatal(err)
	}
	if got, err := json.Marshal(list); err != nil || string(got) != string(want) {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
	var read SubjectTotals
	if err := json.Unmarshal(want, &read); err != nil || !slices.Equal(read[:2], list[:2]) {
		t.Errorf("read %v, %v", read, err)
	}
}
