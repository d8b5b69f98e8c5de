package health

import (
	"slices"
	"strings"
	"time"
)

// maxEvents bounds the objects that a journal tells apart. Further events count by kind alone.
const maxEvents = 64

// Journal has the events that no component counts durably itself, and the acknowledgements of all events.
type Journal struct {
	Events List `json:"events,omitempty"`
	Acks   Acks `json:"acks,omitempty"`
}

// Record adds the occurrences of c to the event of its kind and object. That gets the text of c, and
// becomes the last of the list.
func (j *Journal) Record(c Condition) {
	j.Events = slices.DeleteFunc(j.Events, func(e Condition) bool { return j.ended(e, c.Last) })
	same := func(e Condition) bool { return e.Code == c.Code && e.Object == c.Object }
	if len(j.Events) >= maxEvents && !slices.ContainsFunc(j.Events, same) {
		c.Object = Object{}
	}
	if i := slices.IndexFunc(j.Events, same); i >= 0 {
		c.Count, c.AtLeast = c.Count+j.Events[i].Count, c.AtLeast || j.Events[i].AtLeast
		if !j.Acks.Cover(j.Events[i]) { // or else the operator has dealt with those messages
			c.Unreceived = j.Events[i].Unreceived.join(c.Unreceived)
		}
		j.Events = slices.Delete(j.Events, i, i+1)
	}
	j.Events.Add(c)
}

// Acknowledge adds acknowledgements. An event that they do not cover no longer lists the messages that they name.
func (j *Journal) Acknowledge(acks Acks) {
	acks = slices.Clone(acks)
	for i := range acks {
		for k := range j.Events {
			j.Events[k].Unreceived = acks[i].leaves(j.Events[k].Unreceived)
		}
		acks[i].Unreceived = Unreceived{} // a hub may have sent any text
	}
	j.Acks = j.Acks.Add(acks)
}

// Conditions returns the events that have not ended. Their texts end with the advice for the messages that they list now.
func (j *Journal) Conditions(now time.Time) List {
	list := j.Events.Filter(func(e Condition) bool { return !j.ended(e, now) })
	for i := range list {
		if e := &list[i]; e.Unreceived.Seqs != "" {
			e.Text += " " + e.Unreceived.Advice()
		}
	}
	return list
}

// Upgrade converts a journal that was read from a store. It may have the advice as a part of the text.
func (j *Journal) Upgrade() {
	for i := range j.Events {
		e := &j.Events[i]
		e.Text = strings.TrimSuffix(e.Text, " "+e.Unreceived.Advice())
	}
}

// ended reports whether an event is over. An acknowledged one stays for its day, so that the hub hears of it.
func (j *Journal) ended(e Condition, now time.Time) bool {
	return e.Expired(now) || now.Sub(e.Last) > Day && j.Acks.Cover(e)
}
