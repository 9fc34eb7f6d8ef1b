-- needs: wait_lists, queue_counts
-- Arg = {queues (or false for all)}.
return reply(counts_of(A[Arg.queues]))
