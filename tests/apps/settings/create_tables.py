"""Creates a Django project's tables from its models, where replaying years of migrations takes minutes.

The argument is the module that configures the project.
"""

import importlib
import sys

import django
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.core.management.commands import migrate

importlib.import_module(sys.argv[1])
django.setup()
settings.MIGRATION_MODULES = dict.fromkeys(config.label for config in apps.get_app_configs())
call_command(migrate.Command(), run_syncdb=True, verbosity=0)  # Django's own: the applications override the command
