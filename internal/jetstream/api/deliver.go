package api

// DeliverConsumer names the consumer that holds a deliverer's position. Its metadata has the key MetaDeliver.
const (
	DeliverConsumer = "petiole-deliver"
	MetaDeliver     = "petiole.deliver"
)

// ForDeliverer reports whether the consumer holds a deliverer's position. Clients cannot read through it.
func (c *ConsumerConfig) ForDeliverer() bool {
	return c.Durable == DeliverConsumer && c.Metadata[MetaDeliver] != ""
}
