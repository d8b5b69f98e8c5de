package api

import (
	"testing"
	"time"
)

func TestUpdatesThatCouldLoseOrders(t *testing.T) {
	for name, c := range map[string]struct {
		edit    func(*StreamConfig)
		refused bool
	}{
		"more replicas":  {func(c *StreamConfig) { c.Replicas = 3 }, false},
		"a higher limit": {func(c *StreamConfig) { c.MaxMsgs *= 2 }, false},
		"a lower limit":  {func(c *StreamConfig) { c.MaxMsgsPer = 1 }, true},
		"a lower total":  {func(c *StreamConfig) { c.MaxMsgs /= 2 }, true},
		"a size":         {func(c *StreamConfig) { c.MaxBytes = 1 << 20 }, true},
		"an age":         {func(c *StreamConfig) { c.MaxAge = time.Hour }, true},
		"a TTL":          {func(c *StreamConfig) { c.AllowMsgTTL = true }, true},
		"rollups":        {func(c *StreamConfig) { c.AllowRollup = true }, true},
		"discarding":     {func(c *StreamConfig) { c.Discard = DiscardOld }, true},
		"interest":       {func(c *StreamConfig) { c.Retention = InterestPolicy }, true},
		"no deletions":   {func(c *StreamConfig) { c.DenyDelete = true }, true},
		"a source":       {func(c *StreamConfig) { c.Sources = []*StreamSource{{Name: "OLD"}} }, true},
		"no mark":        {func(c *StreamConfig) { c.Metadata = map[string]string{MetaOrders: ""} }, true},
	} {
		old, next := OrdersConfig("ORDERS", "orders.>"), OrdersConfig("ORDERS", "orders.>")
		c.edit(&next)
		if refused := old.CheckOrdersUpdate(&next); (refused != nil) != c.refused {
			t.Errorf("%s: %v", name, refused)
		}
	}
	receipts := ReceiptsConfig("ORDERS_RECEIPTS", time.Hour, true)
	opened := receipts
	opened.Subjects = []string{"receipts.>"}
	if receipts.CheckOrdersUpdate(&opened) == nil {
		t.Error("clients may publish receipts")
	}
}
