package rule

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// Format says how a message becomes readings. It is the value of the word "read".
type Format string

// The formats.
const (
	// Strict is the format of a rule without "read", which expects its fields in every message. Its
	// results and its stored state must not change.
	Strict    Format = ""
	JSON      Format = "json"
	List      Format = "list"
	Kepware   Format = "kepware" // a List with a fixed layout
	OPCUA     Format = "opcua"
	SenML     Format = "senml"
	Sparkplug Format = "sparkplug"
)

// HasTags reports whether a message has any number of named readings.
func (f Format) HasTags() bool { return f != Strict && f != JSON }

// IsStrict reports whether a canonical rule lacks the word "read".
func IsStrict(canonical string) bool {
	_, rest, _ := strings.Cut(canonical, " ")
	return !strings.HasPrefix(rest, "read=")
}

const (
	// NoFields is the reason why a strict rule cannot read a partial update. Edges store and report it.
	NoFields = "it has none of the rule's fields"
	// PartialUpdates is the advice for that.
	PartialUpdates = "If the devices leave out unchanged fields, add read=json to the rule."
)

// Layout says where a [List] has its tags.
type Layout struct {
	Array       Path // nil: the payload itself
	Name, Value Path // within an element
	Time, Good  Path // likewise; may be nil

	GoodValues []string // what Good has for a valid value, as the text of a key; nil: it is a boolean
}

func (r *Rule) setRead(value string) error {
	name, paths, hasPaths := strings.Cut(value, ":")
	r.Read = Format(strings.ToLower(name))
	switch known := []string{string(JSON), string(Kepware), string(OPCUA), string(SenML), string(Sparkplug), string(List)}; {
	case !slices.Contains(known, string(r.Read)):
		return unknown(name, known)
	case r.Read == List:
		return r.Layout.parse(paths)
	case hasPaths:
		return errors.New("only list takes paths, such as read=list:values,id,v")
	case r.Read == Kepware:
		return r.Layout.parse("values,id,v,t,q")
	}
	return nil
}

func (l *Layout) parse(text string) error {
	given, paths := items(text), []*Path{&l.Array, &l.Name, &l.Value, &l.Time, &l.Good}
	if len(given) < 3 || len(given) > len(paths) || slices.Contains(given[1:], ".") {
		return errors.New("accepted: list:ARRAY,NAME,VALUE[,TIME[,GOOD]], such as list:values,id,v,t,q; ARRAY is . if the payload is the array")
	}
	for i, item := range given {
		if item == "." {
			continue
		}
		if err := setPath(paths[i], item); err != nil {
			return err
		}
	}
	return nil
}

func (r *Rule) setGood(value string) error {
	l := &r.Layout
	for _, item := range items(value) {
		text := strings.ReplaceAll(item, `"`, "")
		if text == "" || strings.ContainsFunc(text, unicode.IsControl) || slices.Contains(l.GoodValues, text) || len(l.GoodValues) == maxListed {
			return fmt.Errorf("accepted: up to %d numbers or words that mean good quality, each once, such as good=192 or good=2,3", maxListed)
		}
		l.GoodValues = append(l.GoodValues, text)
	}
	return nil
}

// Qualities returns the values of "good" that are codes of Sparkplug.
func (r *Rule) Qualities() (codes []int32) {
	for _, text := range r.Layout.GoodValues {
		if code, err := strconv.ParseInt(text, 10, 32); err == nil {
			codes = append(codes, int32(code))
		}
	}
	return codes
}

// quoteItem returns text as an item of a word's list.
func quoteItem(text string) string {
	if strings.Contains(text, ",") || strings.ContainsFunc(text, unicode.IsSpace) {
		return `"` + text + `"`
	}
	return text
}

// readText returns the value of the word "read".
func (r *Rule) readText() string {
	if r.Read != List {
		return string(r.Read)
	}
	l, array := &r.Layout, "."
	if l.Array != nil {
		array = l.Array.String()
	}
	return "list:" + array + "," + strings.TrimRight(join([]Path{l.Name, l.Value, l.Time, l.Good}, Path.String, ","), ",")
}
