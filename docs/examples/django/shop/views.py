from django.conf import settings
from django.forms import modelform_factory
from django.http import HttpResponse, JsonResponse
from django.views.decorators.http import require_http_methods

from shop import VERSION
from shop.models import Order

OrderForm = modelform_factory(Order, fields=["item"])


def index(request):
    return JsonResponse({"version": VERSION, "banner": settings.BANNER})


@require_http_methods(["GET", "POST"])
def orders(request):
    if request.method == "GET":
        return JsonResponse({"orders": list(Order.objects.order_by("-id").values()[:100])})
    form = OrderForm(request.POST)
    if not form.is_valid():
        return JsonResponse({"errors": form.errors}, status=400)
    return JsonResponse({"id": form.save().id}, status=201)


def health(request):
    """Does not query the database: its outage would make all replicas unhealthy at once."""
    return HttpResponse("ok")
