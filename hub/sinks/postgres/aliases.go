package postgres

import (
	"context"
	"slices"

	"petiole/hub/sinks/sink"
)

// This file finds the messages that the table knows under another prefix of their edge; see [sink.Row.Aliases].

// markRenamed adds what the table has of the aliases to the presences of the messages without a row.
func (t *Table) markRenamed(ctx context.Context, rows []sink.Row, found []sink.Presence) error {
	var aliases []sink.Row
	var owners []*sink.Presence
	for i := range rows {
		for _, a := range rows[i].Aliases {
			if !found[i].Row {
				alias := renamed(rows[i], a)
				alias.Seq = uint64(len(aliases)) // a search tells its rows apart by their sequences
				aliases, owners = append(aliases, alias), append(owners, &found[i])
			}
		}
	}
	if len(aliases) == 0 {
		return nil
	}
	known, err := t.presences(ctx, aliases)
	if err != nil {
		return err
	}
	for i, k := range known {
		p := owners[i]
		p.Erased = p.Erased || k.Erased
		if p.Missing() {
			p.Deleted, p.Duplicate = k.Deleted, k.Row || k.Duplicate
		}
		p.Vanished = p.Missing() && (p.Vanished || k.Vanished)
	}
	return nil
}

func renamed(r sink.Row, a sink.Alias) sink.Row {
	r.Subject, r.ID, r.Aliases = a.Subject, a.ID, nil
	return r
}

// withoutRenamed returns the rows that neither the table nor an earlier one of them has under another prefix. It adds to
// findings what needs a person. After an error it returns all rows.
func (t *Table) withoutRenamed(ctx context.Context, rows []sink.Row, findings *sink.Recalled) ([]sink.Row, error) {
	if !slices.ContainsFunc(rows, func(r sink.Row) bool { return len(r.Aliases) > 0 }) {
		return rows, nil
	}
	found := make([]sink.Presence, len(rows))
	if err := t.markRenamed(ctx, rows, found); err != nil {
		return rows, err
	}
	skipped, earlier := seqSet{}, map[identity]bool{}
	for i := range rows {
		r := &rows[i]
		if len(r.Aliases) == 0 {
			continue
		}
		if found[i].Vanished {
			findings.Vanished = append(findings.Vanished, r.Seq)
		}
		inBatch := func(a sink.Alias) bool {
			return earlier[identity{id: a.ID}] || t.deduplicates(r) && earlier[contentIdentity(new(renamed(*r, a)))]
		}
		skipped[r.Seq] = !found[i].Writable() || slices.ContainsFunc(r.Aliases, inBatch)
		earlier[identity{id: r.ID}], earlier[contentIdentity(r)] = true, true
	}
	return skipped.removedFrom(rows), nil
}

// identity names a message within a batch, either by its row's ID or by what makes it a duplicate.
type identity struct {
	id                         [16]byte
	edge, fingerprint, payload string
}

func contentIdentity(r *sink.Row) identity {
	return identity{edge: r.Edge, fingerprint: string(fingerprint(r)), payload: string(r.Payload)}
}
