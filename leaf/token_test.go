package leaf_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"time"

	"petiole/hub"
	"petiole/hub/fleet/commands/planning"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/testkit/testwait"
	"petiole/leaf"
	"petiole/node"
)

// invitingHub starts a hub, and invites an edge that exports its sales.
func invitingHub(t *testing.T) (_ *node.Node, token string) {
	t.Helper()
	c := config.Default()
	c.NoListen, c.Edges = true, &config.Edges{Host: "127.0.0.1", Port: -1}
	c.JetStream.Enabled, c.JetStream.StoreDir = true, t.TempDir()
	n, err := node.Start(hub.Program(), c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Stop() })
	invite := planning.InviteRequest{
		Name: "york", Valid: time.Hour,
		Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}},
	}
	request, _ := json.Marshal(invite)
	response, err := n.Command(t.Context(), invite.Command(), request)
	if err != nil {
		t.Fatal(err)
	}
	return n, response.(*planning.InviteResponse).Tokens[0].Token
}

func TestExampleWithToken(t *testing.T) {
	office, token := invitingHub(t)
	store := t.TempDir()
	t.Setenv("TILL_STORE", store)
	t.Setenv("TILL_TOKEN", token)
	ExampleConfig_token()
	ExampleConfig_token()

	// The example may stop before it has delivered.
	l, err := leaf.New(leaf.Config{StoreDir: store, Token: "no longer needed"})
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	done := make(chan error, 1)
	go func() { done <- l.Run(ctx) }()
	testwait.Until(t, "both sales at the hub", func() bool {
		sales, ok := office.Engine.StreamOf(accounts.Global, "SALES")
		return ok && sales.State().Msgs == 2
	})
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestUnusableToken(t *testing.T) {
	for store, want := range map[string]string{"": "set StoreDir", t.TempDir(): "copy the whole line"} {
		if _, err := leaf.New(leaf.Config{StoreDir: store, Token: "x"}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}
