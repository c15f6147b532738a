package broker

// DeclareTemporaryQueue declares an exclusive queue whose name is prefix followed by random characters. The prefix may
// be a reserved one.
func (s *Session) DeclareTemporaryQueue(prefix string, reply func(QueueInfo, error)) {
	name, err := s.b.generateName(stripLineBreaks(prefix))
	if err == nil {
		err = s.checkAccess(Configure, "queue", name)
	}
	if err != nil {
		reply(QueueInfo{}, err)
		return
	}
	s.b.totals.declared.Add(1)
	s.declareQueue(name, &QueueDeclare{Exclusive: true}, reply)
}
