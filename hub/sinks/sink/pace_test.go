package sink

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLoneRowIsWrittenAtOnceAndAFlowInBatches(t *testing.T) {
	runChain(t, func(c *chain) {
		sell := func() (number int) {
			number = len(c.sales)
			c.sales = append(c.sales, sale{shop: "ely", time: time.Now()})
			c.sales[number].seq = c.publish(number, c.sales[number])
			return number
		}
		for range 3 {
			number := sell()
			synctest.Wait()
			if !c.has(number) {
				t.Fatalf("sale %d waits", number)
			}
		}

		c.table.with(func() { // the first of these is written alone, and the others arrive meanwhile
			for range 20 {
				sell()
			}
		})
		synctest.Wait()
		number := sell()
		synctest.Wait()
		if c.has(number) {
			t.Error("a sale right after a large commit has had its own")
		}
		time.Sleep(commitPace.Most)
		synctest.Wait()
		if !c.has(number) {
			t.Error("that sale still waits after the pause")
		}
	})
}
