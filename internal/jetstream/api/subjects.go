package api

import (
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"slices"
	"strings"
)

// SubjectTotal is the number of a stream's messages on one subject.
type SubjectTotal struct {
	Subject string
	Msgs    uint64
}

// SubjectTotals is a JSON object with a number for each subject. A map would cost a large page twice the time.
type SubjectTotals []SubjectTotal

// Sort orders the totals by subject.
func (list SubjectTotals) Sort() {
	slices.SortFunc(list, func(a, b SubjectTotal) int { return strings.Compare(a.Subject, b.Subject) })
}

// MarshalJSONTo writes the object.
func (list SubjectTotals) MarshalJSONTo(out *jsontext.Encoder) error {
	err := out.WriteToken(jsontext.BeginObject)
	for i := 0; i < len(list) && err == nil; i++ {
		err = errors.Join(out.WriteToken(jsontext.String(list[i].Subject)), out.WriteToken(jsontext.Uint(list[i].Msgs)))
	}
	return errors.Join(err, out.WriteToken(jsontext.EndObject))
}

// UnmarshalJSON reads the object.
func (list *SubjectTotals) UnmarshalJSON(b []byte) error {
	var totals map[string]uint64
	err := json.Unmarshal(b, &totals)
	*list = nil
	for subject, msgs := range totals {
		*list = append(*list, SubjectTotal{subject, msgs})
	}
	list.Sort()
	return err
}
