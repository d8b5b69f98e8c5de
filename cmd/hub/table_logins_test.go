package main

import (
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/commands/overview"
	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
)

func TestTableOfASecret(t *testing.T) {
	seen := time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)
	uses := func(user, secret string, addrs ...string) []logins.Use {
		return []logins.Use{{User: user, Secret: secret, Clients: len(addrs), Addrs: addrs}}
	}
	ofVersion07 := uses("till", "jan", "10.0.0.1", "10.0.0.2", "10.0.0.3")
	ofVersion07[0].Clients = 5
	r := fleet.Report{Edges: []fleet.Edge{
		{Name: "york", Seen: seen, Logins: &logins.Usage{Uses: ofVersion07}},
		{Name: "leeds", Online: true, Logins: &logins.Usage{
			Uses:      uses("till", "jan", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"),
			LockedOut: uses("a\tb", "jan", "10.0.0.9"),
		}},
		{Name: "hull", Online: true, Logins: &logins.Usage{Uses: uses("till", "feb", "10.0.0.1")}},
		{Name: "bath", Revoked: seen, Logins: &logins.Usage{Uses: uses("till", "jan", "10.0.0.1")}},
		{Name: "ely", Online: true},
	}}
	const want = `EDGE   USER  LAST SEEN   ADDRESSES
leeds  till  today       10.0.0.1, 10.0.0.2, 10.0.0.3, 10.0.0.4
leeds  a\tb  today       locked out: 10.0.0.9
york   till  2026-03-02  10.0.0.1, 10.0.0.2, 10.0.0.3 and 2 more
Offline edges (1) may have other clients than at their last report: ` + "`hub edges --offline` lists them.\n"
	var got strings.Builder
	if err := writeEdges(&got, &r, selection{secret: "jan"}); err != nil || got.String() != want {
		t.Errorf("got %v and\n%s", err, &got)
	}
}

func TestUnknownSecretIsAnError(t *testing.T) {
	usage := &logins.Usage{Uses: []logins.Use{{User: "till", Secret: "mar"}}, Partial: true}
	list := &overview.EdgeList{
		Secrets: []string{"jan"}, Edges: []fleet.Edge{{Logins: usage}, {}},
		Others: []overview.ClusterEdges{{Silent: "it does not answer"}, {Report: &fleet.Report{Secrets: []string{"feb", "jan"}}}},
	}
	for _, name := range []string{"", "own", "jan", "feb", "mar"} {
		if err := checkSecretName(list, name); err != nil {
			t.Errorf("%q: %v", name, err)
		}
	}
	const want = "the hub knows no secret jna: give one of feb, jan, mar, own"
	if err := checkSecretName(list, "jna"); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
