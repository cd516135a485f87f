# shellcheck shell=bash
# Trac (Python): a project with a wiki, tickets from four processes, a query and a backup.
from_pypi Trac==1.6 'setuptools<80'
trac-admin project initenv Shop "postgres://$ADDRESS"
trac-admin project wiki rename WikiStart Home
together python -c "from trac.env import Environment
from trac.ticket.model import Ticket
project = Environment('project')
for n in range(10):
    ticket = Ticket(project)
    ticket.populate({'summary': f'Fault {n}', 'reporter': 'tester', 'status': 'new'})
    ticket.insert()
    ticket['status'] = 'closed'
    ticket.save_changes('tester', 'done')"
python -c "from trac.env import Environment
from trac.ticket.query import Query
assert Query.from_string(Environment('project'), 'status=closed&summary~=fault').count() == 40"
trac-admin project hotcopy copy
expect 40 'SELECT count(DISTINCT ticket) FROM ticket_change'
