package leafnode

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"petiole/internal/nats/broker"
)

func TestRefusedTokenStaysOutOfTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &peer{}
		hub := newNode(t, broker.Options{AuthToken: "other"}, Options{Listener: &Listener{}, Log: slog.New(slog.NewTextHandler(log, nil))})
		hub.join("site", `,"user":"hidden"`)
		text := strings.Join(log.lines(), "\n")
		same(t, []any{strings.Contains(text, "refused"), strings.Contains(text, "hidden")}, "[true false]")
	})
}
