package cli

import (
	"fmt"
	"time"

	"petiole/internal/nats/broker/sender"
)

// senderText describes one of the largest senders.
func senderText(s sender.Report) (text string) {
	for _, part := range [][2]string{{"account", s.Account}, {"user", s.User}, {"client", s.Client}} {
		if part[1] != "" {
			text += fmt.Sprintf("%s %q, ", part[0], part[1])
		}
	}
	text += fmt.Sprintf("%s: %s (%s) in the last minute", s.Address, count(s.Msgs, "message"), Bytes(s.Bytes))
	if s.Paused > 0 {
		text += fmt.Sprintf(", paused for %s", s.Paused.Round(time.Millisecond))
	}
	return text
}
