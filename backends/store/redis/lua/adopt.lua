-- A: {cluster id, backend}. That cluster's next term is accepted, whatever its number.
SET = {cluster = A[1], backend = A[2], term = -1, claimant = ''}
wrote()
return answer()
